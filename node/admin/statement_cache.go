package admin

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
)

const (
	// statementLifetime is how long further pages are cut from the same usage. That makes them fast, and keeps traffic from
	// moving customers between pages.
	statementLifetime = 2 * time.Minute
	// A node keeps its latest statement, and older ones within these limits.
	maxKeptStatements = 16
	maxKeptRows       = 500_000
)

// statementKey has everything in a request that affects a statement's rows.
type statementKey struct {
	owner, month, window string
	scope                Scope
}

// statement is a month's usage by consumer. It is safe for concurrent use.
type statement struct {
	key statementKey
	// used is the usage at the time summed, and version identifies the state that the rest was read from.
	used    *api.Usage
	summed  time.Time
	version store.Version

	heading api.Statement
	rows    []*api.StatementRow

	mu sync.Mutex
	// selected is the result of the latest call to selectRows.
	selected     []*api.StatementRow
	search, sort string
}

// selectRows returns the read-only rows that match a search, in the order that a valid sort parameter gives.
func (st *statement) selectRows(search, sort string) []*api.StatementRow {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.search == search && st.sort == sort {
		return st.selected
	}

	rows := slices.Clone(st.rows)
	if text := strings.ToLower(search); text != "" {
		rows = slices.DeleteFunc(rows, func(row *api.StatementRow) bool {
			return !strings.Contains(strings.ToLower(row.Consumer), text) && !strings.Contains(strings.ToLower(row.Name), text)
		})
	}

	column, descending := strings.CutPrefix(sort, "-")
	order := statementOrders[column]
	slices.SortFunc(rows, func(a, b *api.StatementRow) int {
		switch result := order(a, b); {
		case result == 0:
			return cmp.Compare(a.Consumer, b.Consumer)
		case descending:
			return -result
		default:
			return result
		}
	})

	st.selected = rows
	st.search = search
	st.sort = sort
	return rows
}

// statementCache keeps recent statements. It is safe for concurrent use.
type statementCache struct {
	mu   sync.Mutex
	kept []*statement // latest first
}

// get returns the statement with a key, or nil.
func (c *statementCache) get(key statementKey) *statement {
	c.mu.Lock()
	defer c.mu.Unlock()

	if i := slices.IndexFunc(c.kept, func(st *statement) bool { return st.key == key }); i >= 0 {
		return c.kept[i]
	}
	return nil
}

// put keeps a statement, replacing any other with its key.
func (c *statementCache) put(latest *statement) {
	c.mu.Lock()
	defer c.mu.Unlock()

	kept := []*statement{latest}
	rows := len(latest.rows)
	for _, st := range c.kept {
		if st.key != latest.key && len(kept) < maxKeptStatements && rows+len(st.rows) <= maxKeptRows {
			kept = append(kept, st)
			rows += len(st.rows)
		}
	}
	c.kept = kept
	time.AfterFunc(statementLifetime-time.Since(latest.summed), c.expire)
}

func (c *statementCache) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept = slices.DeleteFunc(c.kept, func(st *statement) bool { return time.Since(st.summed) >= statementLifetime })
}

package admin

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/spreadsheet"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/usage"
)

// statementOrders maps each value of the sort parameter to its ascending order.
var statementOrders = map[string]func(a, b *api.StatementRow) int{
	"consumer": func(a, b *api.StatementRow) int { return strings.Compare(a.Consumer, b.Consumer) },
	"name":     func(a, b *api.StatementRow) int { return strings.Compare(a.Name, b.Name) },
	"plan":     func(a, b *api.StatementRow) int { return strings.Compare(a.Plan, b.Plan) },
	"units":    func(a, b *api.StatementRow) int { return cmp.Compare(a.Units, b.Units) },
	"lost":     func(a, b *api.StatementRow) int { return cmp.Compare(a.Lost, b.Lost) },
	"prepaid":  func(a, b *api.StatementRow) int { return cmp.Compare(a.Prepaid, b.Prepaid) },
	"balance":  func(a, b *api.StatementRow) int { return cmp.Compare(a.Balance, b.Balance) },
}

// getStatement returns a page of a month's usage and the current balances by consumer, or all of it as CSV.
func (s *server) getStatement(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	n, err := r.consumersPerPage()
	if err != nil {
		return nil, err
	}
	offset, err := strconv.Atoi(cmp.Or(r.query["offset"], "0"))
	if err != nil || offset < 0 {
		return nil, invalidParam("?offset", "must be an integer of at least 0")
	}
	sort := cmp.Or(r.query["sort"], "-units")
	if statementOrders[strings.TrimPrefix(sort, "-")] == nil {
		return nil, invalidParam("?sort",
			"must be consumer, name, plan, units, lost, prepaid or balance, with a leading - for descending order")
	}

	isFurtherPage := (offset > 0 || r.query.is("reuse")) && !r.query.is("csv")
	st, err := s.statement(r, statementKey{key, r.query["month"], r.query["window"], r.scope()}, isFurtherPage)
	if err != nil {
		return nil, err
	}

	out := st.heading
	rows := st.selectRows(r.query["search"], sort)
	if r.query.is("csv") {
		r.w.Header().Set("Content-Type", "text/csv; charset=utf-8")
		return document{body: statementCSV(&out, rows)}, nil
	}

	out.Total = len(rows)
	out.Rows = []api.StatementRow{}
	for i, row := range rows {
		out.Sum.Units += row.Units
		out.Sum.Lost += row.Lost
		out.Sum.Prepaid += row.Prepaid
		out.Sum.Balance += row.Balance
		if i >= offset && len(out.Rows) < n {
			out.Rows = append(out.Rows, *row)
		}
	}
	return out, nil
}

// statement returns an up-to-date statement. For a further page, it may leave out the requests since the first one.
func (s *server) statement(r *request, key statementKey, isFurtherPage bool) (*statement, error) {
	view, err := s.Control.View(r.Context())
	if err != nil {
		return nil, err
	}

	kept := s.reusableStatement(r, key, view, isFurtherPage)
	if kept != nil && kept.version.Audited == view.Version().Audited && !r.query.is("csv") {
		return kept, r.enter(s.listings)
	}
	if err := r.enter(s.reports); err != nil {
		return nil, err
	}

	st := &statement{key: key, version: view.Version(), summed: time.Now()}
	if kept != nil { // only the consumers and balances need to be read again
		st.used = kept.used
		st.summed = kept.summed
		st.version.Applied = kept.version.Applied
		st.version.Deployed = kept.version.Deployed
	} else if st.used, err = s.usageByConsumer(r, key); err != nil {
		return nil, err
	}

	st.heading, st.rows = s.statementRows(r, view, st.used)
	s.statements.put(st)
	return st, nil
}

// reusableStatement returns a kept statement whose usage is recent enough for the request, or nil.
func (s *server) reusableStatement(r *request, key statementKey, view View, isFurtherPage bool) *statement {
	kept := s.statements.get(key)
	if kept == nil || kept.used.Incomplete || kept.version.Deployed != view.Version().Deployed {
		return nil
	}
	if isFurtherPage {
		return kept
	}

	isUnchanged := func() bool { return kept.version.Applied == view.Version().Applied }
	isNewMonth := key.month == "" && !s.Clock().Before(kept.used.To)
	if isNewMonth || !isUnchanged() {
		return nil
	}
	_, err := s.Control.View(r.Context(), key.owner) // the nodes may have usage that they haven't reported yet
	if err != nil || !isUnchanged() {
		return nil
	}
	return kept
}

func (s *server) usageByConsumer(r *request, key statementKey) (*api.Usage, error) {
	byConsumer := *r
	byConsumer.query = query{
		"domain":  key.owner,
		"month":   key.month,
		"window":  key.window,
		"by":      string(usage.GroupCaller),
		"running": "true",
		"columns": string(usage.GroupPlan), // which warns about a change of plan within a window
	}
	return s.usageReport(&byConsumer)
}

// statementRows returns a statement's heading, and a row for each consumer that has usage or a balance.
func (s *server) statementRows(r *request, view View, used *api.Usage) (out api.Statement, rows []*api.StatementRow) {
	key := used.Domain
	live := s.Control.Units(r.Context())
	owner := live.API(key)
	isPrepaid := owner != nil && owner.Product != nil && owner.Product.Prepaid
	out = api.Statement{
		Domain:      key,
		From:        used.From,
		To:          used.To,
		Unit:        used.Unit,
		BalanceUnit: live.OfCost(key),
		HasBalances: used.Prepaid != 0 || isPrepaid,
		Provisional: used.Provisional,
		Incomplete:  used.Incomplete,
		Warnings:    slices.Clip(used.Warnings),
	}
	if len(used.Conditions) == 0 {
		out.Unit = out.BalanceUnit
	}

	byName := make(map[string]*api.StatementRow, len(used.Groups))
	for _, g := range used.Groups {
		row := byName[g.Key] // a consumer has one group per plan
		if row == nil {
			row = &api.StatementRow{Consumer: g.Key, Name: g.Name}
			rows = append(rows, row)
			byName[g.Key] = row
		}
		row.Units += g.Units
		row.Lost += g.Lost
		row.Prepaid += g.Prepaid
	}

	identify := func(row *api.StatementRow, c *catalog.Consumer) {
		row.Domain = c.Owner
		row.ID = c.ID
		row.Name = c.Name
		row.Plan = c.Plan
	}
	balances := view.FreeUnits(key)
	for _, c := range view.Consumers(key, catalog.ConsumerSearch{}) {
		balance := int64(balances[c.ID])
		row := byName[c.CounterName(key)]
		if row == nil && balance == 0 {
			continue
		}
		if row == nil {
			row = &api.StatementRow{Consumer: c.ID}
			rows = append(rows, row)
		}
		identify(row, c)
		row.Balance = balance
		out.HasBalances = out.HasBalances || balance > 0
	}

	for _, row := range rows {
		if row.ID != "" {
			continue
		}
		c := view.FindCaller(key, row.Consumer)
		if c != nil && c.CounterName(key) == row.Consumer && r.scope().Includes(c.Owner) {
			identify(row, c)
		}
	}

	out.Warnings = append(out.Warnings, formerPlanWarnings(used.Groups, byName)...)
	return out, rows
}

// formerPlanWarnings warns if any usage was recorded under a plan other than the current one, which the rows show.
func formerPlanWarnings(groups []api.UsageGroup, rows map[string]*api.StatementRow) []api.UsageWarning {
	var first *api.UsageGroup
	affected := map[string]bool{}
	for i := range groups {
		g := &groups[i]
		if row := rows[g.Key]; row.ID != "" && g.Consumer != nil && g.Consumer.Plan != row.Plan {
			first = cmp.Or(first, g)
			affected[g.Key] = true
		}
	}
	if first == nil {
		return nil
	}

	message := fmt.Sprintf("consumer %s is listed under its current plan %q, but has usage from the plan %q",
		first.Key, rows[first.Key].Plan, first.Consumer.Plan)
	if len(affected) > 1 {
		message += fmt.Sprintf(" (%d consumers are affected in all)", len(affected))
	}
	message += ". To split the usage by plan, run tollgate usage --by consumer --columns plan"
	return []api.UsageWarning{{Code: api.UsageConsumerChanged, Message: message}}
}

// statementCSV writes the rows for a spreadsheet. Amounts in dollars are decimal numbers, in columns that say so.
func statementCSV(statement *api.Statement, rows []*api.StatementRow) []byte {
	type column struct {
		plain, dollars string
		unit           config.Unit
		value          func(*api.StatementRow) int64
	}
	columns := []column{
		{"units", "dollars", statement.Unit, func(row *api.StatementRow) int64 { return row.Units }},
		{"lost", "lostDollars", statement.Unit, func(row *api.StatementRow) int64 { return row.Lost }},
	}
	if statement.HasBalances {
		unit := statement.BalanceUnit
		columns = append(columns,
			column{"prepaid", "prepaidDollars", unit, func(row *api.StatementRow) int64 { return row.Prepaid }},
			column{"balance", "balanceDollars", unit, func(row *api.StatementRow) int64 { return row.Balance }})
	}

	body := bytes.NewBufferString("\ufeff")
	out := csv.NewWriter(body)
	cells := []string{"consumer", "name", "plan"}
	for _, c := range columns {
		if c.unit == config.Microdollars {
			cells = append(cells, c.dollars)
		} else {
			cells = append(cells, c.plain)
		}
	}
	_ = out.Write(append(cells, "provisional")) // writing to a buffer cannot fail

	for _, row := range rows {
		cells = append(cells[:0],
			spreadsheet.EscapeFormulas(row.Consumer),
			spreadsheet.EscapeFormulas(row.Name),
			spreadsheet.EscapeFormulas(row.Plan))
		for _, c := range columns {
			if c.unit == config.Microdollars {
				cells = append(cells, config.Decimal(c.value(row)).String())
			} else {
				cells = append(cells, strconv.FormatInt(c.value(row), 10))
			}
		}
		_ = out.Write(append(cells, strconv.FormatBool(statement.Provisional)))
	}

	out.Flush()
	return body.Bytes()
}

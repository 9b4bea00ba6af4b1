package admin

import (
	"context"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
)

// Audit is the part of Control that reads the audit log.
type Audit interface {
	// Audit returns up to n entries, latest first.
	Audit(ctx context.Context, n int) ([]store.Audit, error)
}

func (s *server) getAudit(r *request) (any, error) {
	n := store.MaxAudit
	if limit := r.query["limit"]; limit != "" {
		var err error
		if n, err = strconv.Atoi(limit); err != nil || n < 1 || n > store.MaxAudit {
			return nil, invalidParam("?limit", "must be an integer from 1 to %d",
				store.MaxAudit)
		}
	}

	list, err := s.auditEntries(r, n)
	if err != nil {
		return nil, err
	}

	out := make([]api.AuditEntry, len(list))
	units := s.Control.Units(r.Context())
	for i, a := range list {
		out[i].Audit = api.Audit{
			At:       timeOf(a.At),
			Name:     a.Name,
			Role:     a.Role,
			Address:  a.Address,
			Action:   a.Action,
			Domain:   a.Subject,
			Revision: a.Revision,
			Consumer: a.Consumer,
			Key:      a.Key,
			Label:    a.Label,
			Amount:   a.Amount,
			Detail:   a.Detail,
			Unit:     auditUnit(units, &a),
			TopUpID:  a.TopUp,
		}
		for _, c := range a.Changes {
			out[i].Changes = append(out[i].Changes, api.AuditChange(c))
		}
	}
	return out, nil
}

// auditEntries returns the latest n entries that match the consumer parameter, which is ID or OWNER/ID.
func (s *server) auditEntries(r *request, n int) ([]store.Audit, error) {
	wanted := r.query["consumer"]
	if wanted == "" {
		return s.Control.Audit(r.Context(), n)
	}
	if err := r.checkConsumerScope(wanted); err != nil {
		return nil, err
	}

	all, err := s.Control.Audit(r.Context(), store.MaxAudit)
	if err != nil {
		return nil, err
	}

	owner, id := splitConsumer(wanted)
	former := owner
	if owner != "" { // a consumer that has been deleted still has entries
		if c, err := s.Control.Consumer(r.Context(), owner, id); err == nil {
			former = c.Former
		}
	}

	list := without(all, func(a store.Audit) bool {
		entryOwner, entryID := auditedConsumer(&a)
		ownerMatches := owner == "" || entryOwner == owner || entryOwner == former
		return entryID != id || !ownerMatches
	})
	return list[:min(n, len(list))], nil
}

// splitConsumer splits OWNER/ID. The owner is empty if the name is only an ID.
func splitConsumer(name string) (owner, id string) {
	if owner, id, qualified := strings.Cut(name, "/"); qualified {
		return owner, id
	}
	return "", name
}

// auditedConsumer returns the consumer that an entry is about, if any, and the API or product that it belonged to.
func auditedConsumer(a *store.Audit) (owner, id string) {
	name := a.Consumer
	if holder, _, ok := strings.Cut(a.Key, ":"); ok && name == "" { // a key's window is named CONSUMER:PREFIX
		name = holder
	}
	owner, id = splitConsumer(name)
	if owner == "" {
		owner = a.Subject
	}
	return owner, id
}

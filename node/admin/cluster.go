package admin

import (
	"errors"
	"net/http"
	"slices"
	"strconv"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
)

func (s *server) getCluster(r *request) (any, error) { return s.status(r), nil }

func (s *server) getSelf(*request) (any, error) { return s.Control.Self(), nil }

// status returns the current cluster status, which is the response to membership requests.
func (s *server) status(r *request) api.ClusterStatus {
	status := s.Control.Cluster(r.Context())
	if status.Members == nil {
		status.Members = []api.MemberStatus{}
	}
	if !r.query.is("clocks") {
		for i := range status.Members {
			status.Members[i].ClockAheadSeconds = nil
		}
	}
	return status
}

func (s *server) join(r *request) (any, error) {
	var member store.Member
	var voter *bool
	problems, err := r.command(
		field{"id", &member.ID},
		field{"clusterAddress", &member.ClusterAddress},
		field{"adminAddress", &member.AdminAddress},
		field{"proxyAddress", &member.ProxyAddress},
		field{"voter", &voter},
	)
	if err != nil {
		return nil, err
	}

	member.Voter = voter == nil || *voter
	problems = mergeProblems(problems, validateMember(member))
	if problems != nil {
		return nil, invalidInput("the join request", problems)
	}
	if caller := callerOf(r.Request); caller.Role == roleNode && caller.Name != member.ID {
		return nil, rejection(http.StatusForbidden,
			"the certificate belongs to node %s, so it cannot be used to join as %s",
			caller.Name, member.ID)
	}

	if err := s.Control.Join(r.Context(), member); err != nil {
		return nil, err
	}
	return s.status(r), nil
}

func (s *server) leave(r *request) (any, error) {
	id, err := memberID(r, "the leave request", true)
	if err != nil {
		return nil, err
	}
	if err := s.Control.Leave(r.Context(), id); err != nil {
		return nil, noMember(id, err)
	}
	return s.status(r), nil
}

func (s *server) transfer(r *request) (any, error) {
	id, err := memberID(r, "the transfer request", false)
	if err != nil {
		return nil, err
	}
	if err := s.Control.Transfer(r.Context(), id); err != nil {
		return nil, noMember(id, err)
	}
	return s.status(r), nil
}

// memberID reads the id field from the request body.
func memberID(r *request, subject string, required bool) (string, error) {
	var id *string
	problems, err := r.command(field{"id", &id})
	if err != nil {
		return "", err
	}

	given := id != nil
	if !given {
		id = new(string)
	}
	if given || required {
		if message := checkID(*id); message != "" {
			problems = mergeProblems(problems, []config.Problem{{Path: "$.id", Message: message}})
		}
	}
	if problems != nil {
		return "", invalidInput(subject, problems)
	}
	return *id, nil
}

func noMember(id string, err error) error {
	if errors.Is(err, ErrNoMember) {
		return notFound("no member has the id %q", id)
	}
	return err
}

// mergeProblems appends the problems in the later list to the first list. It skips paths that the first list already
// has, so that a field with the wrong type is not also reported as missing.
func mergeProblems(first, later []config.Problem) []config.Problem {
	all := slices.Clip(first)
	for _, p := range later {
		if !slices.ContainsFunc(first, func(q config.Problem) bool { return q.Path == p.Path }) {
			all = append(all, p)
		}
	}
	return all
}

// validateMember validates a member's ID and addresses without consulting the cluster.
func validateMember(m store.Member) []config.Problem {
	var problems []config.Problem
	bad := func(path, message string) {
		problems = append(problems, config.Problem{Path: path, Message: message})
	}

	if message := checkID(m.ID); message != "" {
		bad("$.id", message)
	}

	seen := map[string]string{}
	for _, a := range []struct{ path, addr string }{
		{"$.clusterAddress", m.ClusterAddress},
		{"$.adminAddress", m.AdminAddress},
		{"$.proxyAddress", m.ProxyAddress},
	} {
		if err := cluster.CheckAddress(a.addr); err != nil {
			bad(a.path, invalidValue(a.addr, "; ", err))
			continue
		}
		if other, taken := seen[a.addr]; taken {
			bad(a.path, "is the same as "+other+": each needs its own port")
		}
		seen[a.addr] = a.path
	}
	return problems
}

// checkID returns the reason a member ID is invalid, or "".
func checkID(id string) string {
	if err := cluster.CheckID(id); err != nil {
		return invalidValue(id, ", ", err)
	}
	return ""
}

// invalidValue formats a validation error together with the offending value.
func invalidValue(value, separator string, must error) string {
	if value == "" {
		return "is missing: " + must.Error()
	}
	return must.Error() + separator + "is " + strconv.Quote(printable(value))
}

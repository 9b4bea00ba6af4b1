package client

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
)

// This file recognizes requests that a node rejects because it runs an older release. Nodes reject every route, field
// and parameter that they don't know, so the command sends only those that it needs and translates the rejection.

// addition is a part of the admin API that older nodes lack.
type addition struct {
	// path matches the end of the request's path.
	path *regexp.Regexp
	// field is the JSON path of a field in the body, or ?NAME for a parameter. It is empty if the whole route is new.
	field string
	// feature names what the user asked for, and release is the first that has it.
	feature, release string
}

var (
	quotaChangePath = regexp.MustCompile(`/quota/(adjust|reset)$`)

	additions = []addition{
		{regexp.MustCompile(`^/v1/secrets(/[^/]+)?$`), "", "secrets", "1.1.0"},
		{regexp.MustCompile(`/consumers/[^/]+/balance$`), "", "prepaid balances", "1.1.0"},
		{regexp.MustCompile(`/keys/rotate$`), "", "key rotation", "1.1.0"},
		{regexp.MustCompile(`/keys$`), "$.expires", "--expires", "1.1.0"},
		{regexp.MustCompile(`^/v1/explain$`), "$.consumer", "--consumer", "1.1.0"},
		{quotaChangePath, "$.bucket", "--bucket", "1.1.0"},
		{quotaChangePath, "$.target", "--target", "1.1.0"},
		{regexp.MustCompile(`^/v1/restore$`), "?withoutSecrets", "--without-secrets", "1.1.0"},
		{regexp.MustCompile(`/(balance|quota/adjust)$`), "$.unit", "amounts in dollars", "1.2.0"},
		{regexp.MustCompile(`/balances$`), "", "listing balances", "1.2.0"},
		{regexp.MustCompile(`/balances?/refund$`), "", "refunds", "1.2.0"},
		{regexp.MustCompile(`/consumers/[^/]+/balance$`), "?" + WithoutTopUps, "omitting top-ups", "1.2.0"},
	}
)

// missingFrom returns the addition whose absence explains a rejection, or nil.
func missingFrom(rq api.Request, e *api.Error) *addition {
	for i, a := range additions {
		if !a.path.MatchString(rq.Path) {
			continue
		}
		lacksRoute := a.field == "" && isUnknownRoute(e)
		if lacksRoute || isUnknownField(e, a.field) {
			return &additions[i]
		}
	}
	return nil
}

func isUnknownRoute(e *api.Error) bool {
	if e.Status == http.StatusNotFound {
		return strings.Contains(e.Message, "no such call: ") || strings.Contains(e.Message, "no such route: ")
	}
	return e.Status == http.StatusMethodNotAllowed
}

func isUnknownField(e *api.Error, field string) bool {
	return slices.ContainsFunc(e.Problems, func(p config.Problem) bool {
		unknown := strings.HasPrefix(p.Message, "unknown field") || strings.HasPrefix(p.Message, "unknown parameter")
		return unknown && p.Path == field
	})
}

// TooOld says which release a node needs for a feature.
func TooOld(feature, release string) string {
	return fmt.Sprintf("the node runs an older release that does not support %s; upgrade all nodes to %s or later",
		feature, release)
}

// WithoutTopUps is the parameter that omits a consumer's history from the response to a top-up.
const WithoutTopUps = "withoutTopUps"

// LacksField reports whether a node rejected a request because it is too old to know one of its fields or parameters.
func LacksField(err error) bool {
	rejected, ok := errors.AsType[*RejectedError](err)
	return ok && rejected.missing != nil && rejected.missing.field != ""
}

// isFromOlderNode reports whether a node rejected a native document because it predates the format.
func isFromOlderNode(problems []config.Problem) bool {
	return slices.ContainsFunc(problems, func(p config.Problem) bool { return p.Path == "$.swagger" })
}

package admin

import (
	"errors"
	"regexp"
	"strings"

	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// outline is the part of a revision that can affect other APIs.
type outline struct {
	key      string
	urls     []string
	onlyURLs bool
	offer    *config.Offer
}

func outlineOf(doc *reader.Document) outline {
	api := doc.API
	o := outline{key: api.Key, urls: api.PublicURLStrings(), onlyURLs: api.OnlyPublicURLs}
	if api.Product != nil {
		o.offer = &api.Product.Offer
	}
	return o
}

func liveOutline(summary *catalog.Summary) outline {
	return outline{summary.Key, summary.PublicURLs, summary.OnlyPublicURLs, summary.Offer}
}

// checkOutlineScope returns HTTP 403 unless a revision's name is in scope, along with every API that it includes as a product.
func (r *request) checkOutlineScope(o outline) error { return callerOf(r.Request).checkOutlineScope(o) }

func (c Caller) checkOutlineScope(o outline) error {
	names := []string{o.key}
	if o.offer != nil {
		names = append(names, o.offer.APIs...)
	}
	for _, name := range names {
		if err := c.checkScope(name); err != nil {
			return err
		}
	}
	return nil
}

// permitDeploy returns HTTP 403 if deploying a revision would affect an API outside the token's scope.
func (s *server) permitDeploy(r *request, o outline) error {
	return s.permitChanges(r, []outline{o}, nil)
}

// permitChanges returns HTTP 403 if deploying some revisions, or deleting some APIs and products, would affect an API
// outside the token's scope.
func (s *server) permitChanges(r *request, deployed []outline, deleted []string) error {
	if !r.scope().Limited() {
		return nil
	}

	all, err := s.unfiltered.APIs(r.Context())
	if err != nil {
		return err
	}
	for _, err := range callerOf(r.Request).denied(deployed, deleted, all) {
		return err
	}
	return nil
}

// denied returns HTTP 403, by name, for each of the changes that a scoped token may not make in the given state.
func (c Caller) denied(deployed []outline, deleted []string, all []catalog.Summary) map[string]error {
	reasons := map[string]error{}
	changed := map[string]bool{}
	for key, why := range c.Scope.forbiddenURLs(deployed, all) {
		reasons[key] = c.outOfScope("%s", why)
	}

	for _, key := range deleted {
		changed[key] = true
	}
	for _, o := range deployed {
		changed[o.key] = true
		if err := c.checkOutlineScope(o); err != nil {
			reasons[o.key] = err
		}
	}

	// An API that leaves a product loses the product's limits and prices, so its live APIs must be in scope too.
	for i := range all {
		live := &all[i]
		changesLive := changed[live.Key] && live.DeployedRevision != nil
		if changesLive && reasons[live.Key] == nil && c.checkOutlineScope(liveOutline(live)) != nil {
			reasons[live.Key] = c.outOfScope(
				"the live product %q includes an API of another team, so only a token that covers both can change it",
				live.Key)
		}
	}
	return reasons
}

// scopeWarnings warns if the token may save a draft, but not deploy it.
func (s *server) scopeWarnings(r *request, doc *reader.Document) []config.Problem {
	var forbidden *apierror.Error
	if !errors.As(s.permitDeploy(r, outlineOf(doc)), &forbidden) {
		return nil
	}
	return []config.Problem{{Path: review.DialectOf(doc).URLsPath(), Message: forbidden.Message}}
}

var quotedName = regexp.MustCompile(`"[A-Za-z0-9._~-]+"`)

// redact hides the quoted names in a message from the cluster that are outside the scope. The message may come from
// the leader, in which case only its text is left.
func (s Scope) redact(message string) string {
	return quotedName.ReplaceAllStringFunc(message, func(quoted string) string {
		if s.Includes(strings.Trim(quoted, `"`)) {
			return quoted
		}
		return hiddenName
	})
}

// redactRejection applies redact to an error from Control.
func (s Scope) redactRejection(err error) error {
	var rejected *Rejection
	if !s.Limited() || !errors.As(err, &rejected) {
		return err
	}
	redacted := *rejected
	redacted.Message = s.redact(rejected.Message)
	return &redacted
}

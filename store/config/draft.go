package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

// Draft is a validated document, together with the facts that the catalog needs in order to store and deploy it
// without parsing it.
type Draft struct {
	Key  string
	Name string
	// Endpoints is the number of endpoints, which is shown in listings.
	Endpoints int
	// Document is the JSON to store. The catalog retains the slice, so it must not be modified.
	Document []byte
	// Size is the uncompressed size in bytes if Document is compressed, and 0 otherwise.
	Size int
	// Limits is the result of API.AllLimits. The limits take effect when the draft is deployed.
	Limits []quota.Limit
	// SingleUse is the allowed clock skew in seconds if HMAC signatures are single-use, and 0 otherwise.
	SingleUse uint32
	// PublicURLs holds API.Mounts in their stored form. The draft cannot be deployed while another live
	// API uses one of them.
	PublicURLs []string
	// OnlyPublicURLs means that the API is not served at its name, so other APIs' URLs may begin with it.
	OnlyPublicURLs bool
	// Offer is set only for products.
	Offer *Offer
	// Needs is the feature level that every cluster member must support before the draft is saved, because
	// older members could not parse the document. It is 0 if every release can. Commands do not encode this
	// field.
	Needs uint32
}

// IsPlain reports whether feature level 2 can represent the draft.
func (d *Draft) IsPlain() bool { return isPlain(d.Limits) && d.SingleUse == 0 }

// NeedsLevel7 reports whether the draft has a URL without a host, lacks the URL of its name, has a limit that
// excepts APIs, a balance or a spending cap, or includes more APIs than earlier feature levels allow.
func (d *Draft) NeedsLevel7() bool {
	lacksHost := func(url string) bool { return strings.HasPrefix(url, "/") }
	if d.OnlyPublicURLs || slices.ContainsFunc(d.PublicURLs, lacksHost) {
		return true
	}
	if d.Offer != nil && len(d.Offer.APIs) > MaxTOASTProductAPIs {
		return true
	}
	return slices.ContainsFunc(d.Limits, func(l quota.Limit) bool {
		return len(l.Except) > 0 || l.Prepaid || l.ThenPrepaid || l.IsCap()
	})
}

// NeedsLevel8 reports whether the draft is an exclusive product, or has a limit that counts by status or by key, makes
// requests wait for units, or has an unlimited plan.
func (d *Draft) NeedsLevel8() bool {
	if d.Offer != nil && d.Offer.Exclusive {
		return true
	}
	return slices.ContainsFunc(d.Limits, func(l quota.Limit) bool {
		waitsForUnits := l.Wait > 0 && !l.InFlight
		hasUnlimitedPlan := !l.Meter && l.HighestMax() > MaxQuota
		return len(l.Statuses) > 0 || l.By == quota.ByKey || waitsForUnits || hasUnlimitedPlan
	})
}

// SingleUseSeconds returns the value for Draft.SingleUse.
func (a *API) SingleUseSeconds() uint32 {
	if h := a.Plugins.HMAC; h != nil && h.SingleUse {
		return uint32(h.ClockSkew)
	}
	return 0
}

// CheckPublicURLs returns an error if the list exceeds its size limits or contains a duplicate.
func CheckPublicURLs(list []string) error {
	if len(list) > MaxPublicURLs {
		return fmt.Errorf("%d public URLs, but the limit is %d", len(list), MaxPublicURLs)
	}

	seen := map[string]bool{}
	for _, u := range list {
		location := LocationOf(u)
		if location == "" || seen[location] {
			return errors.New("a public URL is empty or duplicated")
		}
		seen[location] = true
		if err := CheckLength("public URL", len(u), 1, MaxPublicURLBytes); err != nil {
			return err
		}
	}
	return nil
}

// PublicURLStrings returns the value for Draft.PublicURLs.
func (a *API) PublicURLStrings() (list []string) {
	for _, u := range a.Mounts() {
		list = append(list, u.String())
	}
	return list
}

// isPlain reports whether feature levels 1 and 2 can represent all of the limits.
func isPlain(list []quota.Limit) bool {
	return !slices.ContainsFunc(list, func(l quota.Limit) bool { return !l.IsPlain() })
}

// CheckLength returns an error if a length of n bytes is outside the given bounds. The what argument names the
// value in the error message.
func CheckLength(what string, n, minLen, maxLen int) error {
	if n < minLen || n > maxLen {
		return fmt.Errorf("%s has %d bytes, but must have %d to %d", what, n, minLen, maxLen)
	}
	return nil
}

// Check returns an error if the catalog could not encode the draft.
func (d *Draft) Check() error {
	var endpointsErr error
	if d.Endpoints < 0 || d.Endpoints > MaxEndpoints {
		endpointsErr = fmt.Errorf("%d routes, must be 0 to %d", d.Endpoints, MaxEndpoints)
	}
	return cmp.Or(
		CheckLength("key", len(d.Key), 1, MaxKeyBytes),
		CheckLength("name", len(d.Name), 0, MaxNameBytes),
		endpointsErr,
		CheckLength("document", len(d.Document), 1, MaxDocumentBytes),
		CheckLength("uncompressed document", d.Size, 0, MaxDocumentBytes),
		CheckLimits(d.Limits),
		CheckPublicURLs(d.PublicURLs),
		d.Offer.Check(),
	)
}

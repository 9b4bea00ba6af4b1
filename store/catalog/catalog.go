// Package catalog is what a cluster knows of its domains: it turns Swagger 2.0
// documents into checked domains and back (Parse, Export), and it is the
// replicated state that keeps every domain's draft and deployed revision
// (State, Command).
//
// The package is pure. It reads no clock, does no I/O and depends on no map
// order, so that every node comes to the same bytes.
package catalog

import (
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Problem is an alias of config.Problem, which the admin client exposes under this name.
type Problem = config.Problem

// Revision is one saved state of a domain. Its slices are read-only.
type Revision struct {
	// Number counts the saved drafts of a domain from 1. A domain that was
	// deleted and made anew counts from 1 again.
	Number uint64
	// Serial counts the saved drafts of the whole catalogue from 1 and is
	// never used twice: what is cached per revision is cached under it.
	Serial uint64
	// Document is the document as it is kept; Revision.JSON is what was saved.
	Document []byte
	// Size is 0, or the bytes of the document if Document is compressed.
	Size int
	// Limits are the quota conditions the document configures, SingleUse, PublicURLs and
	// Offer are as in a Draft.
	Limits     []quota.Limit
	SingleUse  uint32
	PublicURLs []string
	Offer      *config.Offer
}

// Entry is one domain of the catalogue.
type Entry struct {
	Key  string
	Name string // of the draft
	// Draft is the newest saved revision.
	Draft Revision
	// Deployed is what is live; Number is 0 when nothing is.
	Deployed Revision
	// Endpoints is the number of the draft's endpoints.
	Endpoints int
	// History is the saved drafts, the newest, which is Draft, last. It is empty where
	// nothing was saved since there are histories.
	History []Past
}

// Summary is one line of the list of domains.
type Summary struct {
	Key  string `json:"key"`
	Name string `json:"name"`
	// DraftRevision counts from 1; DeployedRevision is null when nothing is
	// deployed.
	DraftRevision    uint64  `json:"draftRevision"`
	DeployedRevision *uint64 `json:"deployedRevision"`
	Endpoints        int     `json:"endpoints"`
	// PublicURLs are those that are live, or those of the draft if nothing is.
	PublicURLs []string `json:"publicUrls,omitempty"`
	// Offer is set for a product: what is live, or that of the draft if nothing is.
	Offer *config.Offer `json:"-"`
	// Files are those that the live document comes from, or the draft if nothing is live.
	Files []string `json:"files,omitempty"`
}

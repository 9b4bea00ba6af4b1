// Package api is the admin API as both of its ends know it:
// paths, bodies and answers, and the client.
package api

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

// Paths of the calls.
const (
	ClusterPath = "/v1/cluster"
	// SelfPath is where a node says what it is, to nodes that know only its admin
	// URL.
	SelfPath     = "/v1/cluster/self"
	JoinPath     = "/v1/cluster/join"
	LeavePath    = "/v1/cluster/leave"
	TransferPath = "/v1/cluster/transfer"
	DomainsPath  = "/v1/domains"
	ExplainPath  = "/v1/explain"
	WhoamiPath   = "/v1/whoami"
	HealthPath   = "/healthz"
	ReadyPath    = "/readyz"
	MetricsPath  = "/metrics"
)

// DomainPath is the path of one domain.
func DomainPath(key string) string { return DomainsPath + "/" + url.PathEscape(key) }

// DeployPath is where a domain's draft is made live.
func DeployPath(key string) string { return DomainPath(key) + "/deploy" }

// ClonePath is where a domain is copied.
func ClonePath(key string) string { return DomainPath(key) + "/clone" }

// DiffPath is where draft and live document of a domain are compared.
func DiffPath(key string) string { return DomainPath(key) + "/diff" }

// RevisionsPath is where a domain's revisions are.
func RevisionsPath(key string) string { return DomainPath(key) + "/revisions" }

// MoveConsumersPath moves a domain's consumers to a product.
func MoveConsumersPath(key string) string { return DomainPath(key) + "/move" }

// ConsumersPath is where a domain's consumers are.
func ConsumersPath(key string) string { return DomainPath(key) + "/consumers" }

// ConsumerPath is one consumer.
func ConsumerPath(key, id string) string { return ConsumersPath(key) + "/" + url.PathEscape(id) }

// KeysPath is where a consumer's keys are made.
func KeysPath(key, id string) string { return ConsumerPath(key, id) + "/keys" }

// QuotaPath is where a domain's quotas are read.
func QuotaPath(key string) string { return DomainPath(key) + "/quota" }

// StatsPath is where a domain's statistics are.
func StatsPath(key string) string { return DomainPath(key) + "/stats" }

// MemberID is the body of a leave and of a transfer, where it may be empty.
type MemberID struct {
	ID string `json:"id,omitempty"`
}

// ClusterStatus is the answer of GET /v1/cluster, and of a join, leave and
// transfer.
type ClusterStatus = cluster.Status

// MemberStatus is one member as seen from the answering node. Its clock is told where
// clocks=true asks for it.
type MemberStatus = cluster.MemberStatus

// Self is what a node is to others, whether it belongs to a cluster or not.
type Self struct {
	store.Member
	// ClusterID is empty for a node of no cluster.
	ClusterID string `json:"clusterId"`
	// Fresh is true for a node without any state.
	Fresh bool `json:"fresh"`
	// Region is the name of the cluster among those that share quotas; empty if it has none.
	Region string `json:"region,omitempty"`
}

// Whoami is who the token of a call belongs to. Name is empty where no tokens are asked for.
type Whoami struct {
	Name string `json:"name"`
	Role string `json:"role"`
}

// Saved is the answer to what changed a domain.
type Saved struct {
	Key string `json:"key"`
	// Revision is 0 after a dry run: nothing was saved.
	Revision uint64 `json:"revision"`
	// Deployed tells whether this revision is live now.
	Deployed bool              `json:"deployed"`
	Warnings []catalog.Problem `json:"warnings"`
	// Pending are the members that did not serve it yet, though they can be
	// reached; empty where nothing was deployed.
	Pending []string `json:"pending"`
	// Unchanged tells, where a dry run is asked for the difference, that draft
	// and live document are this one already; Diff is then what a deploy of it
	// would change.
	Unchanged *bool `json:"unchanged,omitempty"`
	Diff      *Diff `json:"diff,omitempty"`
	// Example is, after an import, one call with where it goes.
	Example string `json:"example,omitempty"`
	// PublicURLs are, after an import, those of the document.
	PublicURLs []string `json:"publicUrls,omitempty"`
	// Product tells, after an import, that the document is of a product.
	Product bool `json:"product,omitempty"`
	// Notes are told when a domain is new. They are no warnings.
	Notes []catalog.Problem `json:"notes,omitempty"`
}

// Revision is one saved draft of a domain.
type Revision struct {
	Revision uint64 `json:"revision"`
	// At is when it was saved, Name who did, Note what was said of it; empty where
	// that was not written down.
	At   string `json:"at"`
	Name string `json:"name"`
	Note string `json:"note"`
	// Files are those that the document comes from, as far as that is known.
	Files []string `json:"files,omitempty"`
	// Deployed tells whether it is live.
	Deployed bool `json:"deployed"`
}

// RevisionDiff is the answer of GET …/diff?from=&to=, as Diff.
type RevisionDiff struct {
	Key       string           `json:"key"`
	From      uint64           `json:"from"`
	To        uint64           `json:"to"`
	Equal     bool             `json:"equal"`
	Changes   []RevisionChange `json:"changes"`
	Truncated bool             `json:"truncated"`
	// Warnings name the plugins and quotas that only From has.
	Warnings []catalog.Problem `json:"warnings,omitempty"`
}

// RevisionChange is a place where two revisions differ, as Change.
type RevisionChange struct {
	Path string          `json:"path"`
	From json.RawMessage `json:"from,omitempty"`
	To   json.RawMessage `json:"to,omitempty"`
}

// Audit is one change that somebody made.
type Audit struct {
	At      string `json:"at"`
	Name    string `json:"name"`
	Role    string `json:"role"`
	Address string `json:"address"`
	Action  string `json:"action"`
	// Domain is the domain's key, or the member's ID, or empty. Revision is 0 where
	// the change was of none.
	Domain   string `json:"domain"`
	Revision uint64 `json:"revision"`
	// Consumer and Key are the consumer that was changed and the beginning of its API key, if
	// the change was of one.
	Consumer string `json:"consumer,omitempty"`
	Key      string `json:"key,omitempty"`
	// Label is NAME=VALUE if the window of a quota by label was changed.
	Label string `json:"label,omitempty"`
	// Amount is what quota.adjust added to the limit; it is negative if the limit was lowered.
	Amount int64 `json:"amount,omitempty"`
}

// RollBack is the body of a deploy; 0 is the draft.
type RollBack struct {
	Revision uint64 `json:"revision,omitempty"`
}

// Deleted is the answer to a deletion.
type Deleted struct {
	Key     string `json:"key"`
	Deleted bool   `json:"deleted"`
	// Products are the live products that still name the API.
	Products []string `json:"products,omitempty"`
}

// NewDomain is the body of a clone. A Name of nil is that of the original.
type NewDomain struct {
	Key  string  `json:"key"`
	Name *string `json:"name,omitempty"`
}

// Quota is the answer of GET …/quota.
type Quota struct {
	// Region names the region whose usage is shown. It is empty if the cluster has no --region.
	Region     string      `json:"region,omitempty"`
	Conditions []Condition `json:"conditions"`
	// Top are the callers who have used most of each condition with by, where they were
	// asked for.
	Top []Caller `json:"top,omitempty"`
	// InFlight are the limits of running calls. Missing are the members that have not told theirs.
	InFlight []InFlight `json:"inFlight,omitempty"`
	Missing  []string   `json:"missing,omitempty"`
}

// Caller is one caller of a condition.
type Caller struct {
	Endpoint *string `json:"endpoint"`
	By       string  `json:"by"`
	// Window is resetTimeSeconds, or the period's unit.
	Window any `json:"window"`
	// Caller is whose it is, where that is known: the log has digests alone.
	Caller string `json:"caller,omitempty"`
	Digest string `json:"digest"`
	Used   uint64 `json:"used"`
	// WindowMax is the maximum of the caller's window, or 0 for a Meter, which has none. WindowID names the window.
	Meter        bool   `json:"meter,omitempty"`
	WindowMax    uint64 `json:"windowMax"`
	WindowID     int64  `json:"windowId"`
	WindowEndsAt string `json:"windowEndsAt"`
}

// BackupPath is a backup of the cluster, RestorePath takes one.
const (
	BackupPath  = "/v1/backup"
	RestorePath = "/v1/restore"
)

// Restored is the answer to a restore.
type Restored struct {
	// Index is the entry of the log that put the backup in.
	Index   uint64 `json:"index"`
	Domains int    `json:"domains"`
	// Pending are the members that do not serve it yet, though they can be reached.
	Pending []string `json:"pending"`
	// CreatedAt, ClusterID, BackupIndex and Digest say what the backup is of.
	CreatedAt   string `json:"createdAt"`
	ClusterID   string `json:"clusterId"`
	BackupIndex uint64 `json:"backupIndex"`
	Digest      string `json:"digest"`
	// KeysRestored and KeysEnded are how many API keys are valid again or not valid any more.
	// Keys lists up to 1,000 of each. Without domains before, all are 0 and empty.
	KeysRestored int           `json:"keysRestored"`
	KeysEnded    int           `json:"keysEnded"`
	Keys         []RestoredKey `json:"keys"`
}

// RestoredKey is an API key that a restore has changed.
type RestoredKey struct {
	Domain   string `json:"domain"`
	Consumer string `json:"consumer"`
	// Prefix is how the key begins.
	Prefix string `json:"prefix"`
	Valid  bool   `json:"valid"`
}

// AuditPath is who did what.
const AuditPath = "/v1/audit"

// EventsPath streams events.
const EventsPath = "/v1/events"

// RecentEventsPath lists the last events.
const RecentEventsPath = "/v1/events/recent"

// RecentEvent is an Event that happened At, in Unix seconds.
type RecentEvent struct {
	At int64 `json:"at"`
	Event
}

// Event is what has happened to a quota. Its Type is quotaAlert: a window has come to a
// part of its maximum; or quotaCallers: there are more callers than maxCallers, and new
// ones share a counter.
type Event struct {
	Type     string  `json:"type"`
	Domain   string  `json:"domain"`
	Endpoint *string `json:"endpoint"`
	// Window is resetTimeSeconds, or the period's unit.
	Window any    `json:"window"`
	By     string `json:"by,omitempty"`
	Shadow bool   `json:"shadow,omitempty"`
	// Consumer is the consumer's ID, for a quota by consumer. Product is set if an API's quota counts a consumer
	// of a product.
	Consumer string `json:"consumer,omitempty"`
	Product  string `json:"product,omitempty"`
	// Caller is the value for tollgate quota --caller, for a quota by consumer or by label.
	Caller string `json:"caller,omitempty"`
	// CallerDigest stands for the caller: the log knows no more of one.
	CallerDigest  string `json:"callerDigest,omitempty"`
	Percent       int    `json:"percent"`
	Used          uint64 `json:"used"`
	MaxUsageQuota uint64 `json:"maxUsageQuota"`
	WindowID      int64  `json:"windowId"`
	WindowEndsAt  string `json:"windowEndsAt"`
}

// QuotaChanged is the answer to a reset or an adjustment.
type QuotaChanged struct {
	Key   string `json:"key"`
	Reset bool   `json:"reset,omitempty"`
	Added int64  `json:"added,omitempty"`
}

// ProductsPath is the list of products. All else of a product is below DomainPath.
const ProductsPath = "/v1/products"

// Product is one line of the list of products.
type Product struct {
	Key  string `json:"key"`
	Name string `json:"name"`
	// The revisions are as in catalog.Summary.
	DraftRevision    uint64  `json:"draftRevision"`
	DeployedRevision *uint64 `json:"deployedRevision"`
	// APIs are as in the live document, or in the draft if nothing is live.
	APIs []string `json:"apis"`
	// Domains are the keys of the domains that these mean now.
	Domains []string `json:"domains"`
}

// MissingAPI is the warning for a product that names an API which does not exist.
func MissingAPI(key string) string { return fmt.Sprintf("there is no API %q yet", key) }

// Consumer is who calls a domain, or the domains of a product, with an API key.
type Consumer struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	Plan string `json:"plan"`
	Keys []Key  `json:"keys"`
	// Labels are values by name, such as "organisation": "acme-inc".
	Labels map[string]string `json:"labels,omitempty"`
	// ClaimValue is what the consumerClaim of the product has in the consumer's tokens.
	ClaimValue string `json:"claimValue,omitempty"`
	// Suspended refuses the consumer's calls.
	Suspended bool `json:"suspended,omitempty"`
	// Warnings are those of a change.
	Warnings []catalog.Problem `json:"warnings,omitempty"`
}

// Key is an API key without its secret.
type Key struct {
	Prefix    string `json:"prefix"`
	CreatedAt string `json:"createdAt"`
}

// NewKey is the answer to the making of a key: it is shown this once. Key is missing if the client
// had the key already.
type NewKey struct {
	Key       string `json:"key,omitempty"`
	Prefix    string `json:"prefix"`
	CreatedAt string `json:"createdAt"`
}

// ConsumerRow is a consumer in a call that changes many. Fields that are nil stay as they are.
type ConsumerRow struct {
	ID   string  `json:"id"`
	Name *string `json:"name,omitempty"`
	Plan *string `json:"plan,omitempty"`
	// Labels are as in Consumer; an empty value takes a label away.
	Labels map[string]string `json:"labels,omitempty"`
	// Suspended suspends the consumer or lifts a suspension. If it is nil, the consumer stays as it is.
	Suspended *bool `json:"suspended,omitempty"`
	// SHA256 are the digests of keys that the consumer has already, in hexadecimal digits.
	SHA256 []string `json:"sha256,omitempty"`
}

// ConsumerRows is the body of that call.
type ConsumerRows struct {
	Consumers []ConsumerRow `json:"consumers"`
	// ClearLabels names labels that are removed from every listed consumer whose row does not set them.
	ClearLabels []string `json:"clearLabels,omitempty"`
}

// Limits of one import of consumers.
const (
	MaxImportConsumers = 1_000_000
	// MaxImportBytes bounds the body: 100,000 consumers take about 25 MB.
	MaxImportBytes = 96 << 20
	// MaxImportLabels bounds ConsumerRows.ClearLabels, and the label columns of a CSV file.
	MaxImportLabels = 1000
)

// TakenIn is the answer to it.
type TakenIn struct {
	Created   int `json:"created"`
	Changed   int `json:"changed"`
	Unchanged int `json:"unchanged"`
	// Keys counts the new keys.
	Keys int `json:"keys"`
	// Changes are the first 1,000 consumers that change.
	Changes  []ConsumerChange  `json:"changes"`
	Warnings []catalog.Problem `json:"warnings"`
}

// ConsumerChange is what changes of a consumer.
type ConsumerChange struct {
	ID      string `json:"id"`
	Created bool   `json:"created"`
	// Fields are name, plan and label:NAME, Keys counts the new keys.
	Fields []string `json:"fields"`
	Keys   int      `json:"keys"`
}

// MovedConsumers is the answer to a move of consumers to a product.
type MovedConsumers struct {
	Moved int `json:"moved"`
	// Pending are the members that do not know of it yet. If there are any, what the consumers have used
	// does not count on the quotas of the product: repeat the call.
	Pending []string `json:"pending"`
}

// DeletedConsumer and DeletedKey are the answers to deletions.
type (
	DeletedConsumer struct {
		ID      string `json:"id"`
		Deleted bool   `json:"deleted"`
	}
	DeletedKey struct {
		Prefix  string `json:"prefix"`
		Deleted bool   `json:"deleted"`
	}
)

// Condition is one quota of a domain.
type Condition struct {
	// Endpoint is the method and the pattern, such as "GET /items/{id}"; null for
	// a condition of the whole domain.
	Endpoint         *string `json:"endpoint"`
	MaxUsageQuota    uint64  `json:"maxUsageQuota"`
	ResetTimeSeconds uint32  `json:"resetTimeSeconds"`
	// Used is the calls that the running window counts, at most MaxUsageQuota; 0
	// while no window runs.
	Used uint64 `json:"used"`
	// WindowEndsAt and Phase are null when no window runs.
	WindowEndsAt *string `json:"windowEndsAt"`
	// Leased is what nodes hold and may spend, Pool what nobody has, Lost the
	// part of Used that lost nodes held.
	Leased uint64  `json:"leased"`
	Pool   uint64  `json:"pool"`
	Phase  *string `json:"phase"`
	Lost   uint64  `json:"lost"`
	// Holders is how Leased is spread, by node, where holders=true asks for it.
	Holders map[string]uint64 `json:"holders,omitempty"`
	// Period is in place of ResetTimeSeconds, By what callers are told apart by, Caller
	// whose window it is, where one was asked for; Shadow: the condition only counts.
	Period *Period `json:"period,omitempty"`
	By     string  `json:"by,omitempty"`
	Caller string  `json:"caller,omitempty"`
	Shadow bool    `json:"shadow,omitempty"`
	// Meter: the condition counts without a maximum; MaxUsageQuota is 0 then.
	Meter bool `json:"meter,omitempty"`
	// WindowID names the running window, and is null when none runs; WindowMax is its
	// maximum where that is not MaxUsageQuota.
	WindowID  *int64  `json:"windowId"`
	WindowMax *uint64 `json:"windowMax,omitempty"`
	// Reserved is the part of Used that calls have reserved and not settled.
	Reserved uint64 `json:"reserved,omitempty"`
	// Callers is how many callers are counted by themselves, Shared whether others
	// share a counter.
	Callers *int `json:"callers,omitempty"`
	Shared  bool `json:"shared,omitempty"`
	SharedUnits
}

// Period is a window of the calendar.
type Period struct {
	Unit     string `json:"unit"`
	TimeZone string `json:"timeZone"`
}

// Diff is the answer of GET …/diff.
type Diff struct {
	Key           string `json:"key"`
	DraftRevision uint64 `json:"draftRevision"`
	// DeployedRevision is null when nothing is live. Then there is nothing to
	// compare with: Equal is false and Changes empty.
	DeployedRevision *uint64 `json:"deployedRevision"`
	// Equal tells whether both are the same JSON; the order of an object's
	// members does not matter.
	Equal bool `json:"equal"`
	// Changes are sorted: members by name, items by their place.
	Changes []Change `json:"changes"`
	// Truncated tells that there are more changes than are listed.
	Truncated bool `json:"truncated"`
}

// Change is a place where draft and deployed document differ. The one in
// which the place does not exist is left out. Secrets are masked: a secret
// that changed shows the same mask twice.
type Change struct {
	Path     string          `json:"path"`
	Draft    json.RawMessage `json:"draft,omitempty"`
	Deployed json.RawMessage `json:"deployed,omitempty"`
}

// ExplainRequest is the body of POST /v1/explain.
type ExplainRequest struct {
	Method   string              `json:"method"`
	URL      string              `json:"url"`
	Headers  map[string][]string `json:"headers"`
	ClientIP string              `json:"clientIp,omitempty"`
}

// FilesHeader names the files that a document comes from, the document first, then those that stand
// beside it (`--with`). The names are percent-encoded, with commas between them. It is a header because
// older releases refuse a query that they do not know.
const FilesHeader = "Tollgate-Files"

func joinFiles(names []string) string {
	encoded := make([]string, len(names))
	for i, name := range names {
		encoded[i] = url.QueryEscape(name)
	}
	return strings.Join(encoded, ",")
}

// SplitFiles gives the names of a FilesHeader, without those that cannot be read.
func SplitFiles(header string) (names []string) {
	for encoded := range strings.SplitSeq(header, ",") {
		if name, err := url.QueryUnescape(strings.TrimSpace(encoded)); err == nil && name != "" {
			names = append(names, name)
		}
	}
	return names
}

// A key that a node creates is CreatedKeyStart and CreatedKeyDigits letters and digits.
const (
	CreatedKeyStart  = "tg_"
	CreatedKeyDigits = 43
	// shownDigits are those that name the key.
	shownDigits = 8
)

// CreatedKeyPrefix returns the part of a key that names it; empty if no node has created the key.
func CreatedKeyPrefix(key string) string {
	if len(key) != len(CreatedKeyStart)+CreatedKeyDigits {
		return ""
	}
	if prefix := key[:len(CreatedKeyStart)+shownDigits]; IsCreatedKeyPrefix(prefix) {
		return prefix
	}
	return ""
}

// IsCreatedKeyPrefix reports whether a text is the prefix of a key that a node can have created.
func IsCreatedKeyPrefix(text string) bool {
	digits, ok := strings.CutPrefix(text, CreatedKeyStart)
	return ok && len(digits) == shownDigits && !strings.ContainsFunc(digits, func(r rune) bool {
		return (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
	})
}

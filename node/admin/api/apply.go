package api

import (
	"encoding/json"

	"github.com/tollgate/tollgate/store/config"
)

// ApplyPath is the route that deploys and deletes several APIs and products in one atomic change. Releases before 1.2.0
// respond to it with HTTP 404, and a cluster below feature level 8 with HTTP 409.
const ApplyPath = "/v1/apply"

// MaxApplyBytes limits the body of a request to ApplyPath.
const MaxApplyBytes = 2 << 30

// Apply is the body of a request to ApplyPath.
type Apply struct {
	// Documents lists the APIs and products to deploy. Those that are already live are left alone.
	Documents []ApplyDocument `json:"documents,omitempty"`
	// Delete names the APIs and products to delete. Prune also deletes all others in the token's scope that are not
	// among Documents.
	Delete []string `json:"delete,omitempty"`
	Prune  bool     `json:"prune,omitempty"`
	// Unchanged has the ETags, by name, of the documents that are left out because a dry run found them unchanged. If
	// Complete is set, the token's scope must contain nothing that the request doesn't name. Either condition fails with
	// HTTP 412. Releases before 1.2.1 reject these fields with HTTP 400.
	Unchanged map[string]string `json:"unchanged,omitempty"`
	Complete  bool              `json:"complete,omitempty"`
}

// ApplyDocument is one API or product in an Apply.
type ApplyDocument struct {
	// Content is what an import would have as its body. It is base64-encoded in JSON, because it need not be UTF-8.
	Content []byte `json:"content"`
	// Files lists the document's source files.
	Files []string `json:"files,omitempty"`
	// IfMatch, if set, is the ETag that the draft must have.
	IfMatch string `json:"ifMatch,omitempty"`
}

// Applied is the response to an Apply.
type Applied struct {
	// Documents has one result for each document, in the order of the request.
	Documents []AppliedDocument `json:"documents"`
	// Deleted names the products and then the APIs that were deleted, or would be after a dry run.
	Deleted []string `json:"deleted"`
	// DeletionWarnings has the warnings about the names in Deleted.
	DeletionWarnings map[string][]config.Problem `json:"deletionWarnings,omitempty"`
	// Pending lists the members that have not confirmed the change, including unreachable ones.
	Pending []string `json:"pending"`
}

// AppliedDocument is the result for one document. Unchanged is always set, and Diff is set after a dry run.
type AppliedDocument struct {
	Saved
	// ETag identifies the draft that the document was compared with. It is empty for a new API or product.
	ETag string `json:"etag,omitempty"`
}

// ApplyRejection is the reason why one part of an Apply was rejected.
type ApplyRejection struct {
	// Document is the position of the rejected document. If it is nil, Key could not be deleted.
	Document *int   `json:"document,omitempty"`
	Key      string `json:"key,omitempty"`
	// SameAs is the position of an earlier document that also declares Key.
	SameAs *int `json:"sameAs,omitempty"`
	// Status, Code, Message and Problems are what an import or a deletion of that part would have returned.
	Status   int              `json:"status"`
	Code     int              `json:"code"`
	Message  string           `json:"message"`
	Problems []config.Problem `json:"errors,omitempty"`
}

// Rejections returns the rejected parts that the error response to an Apply lists.
func (e *Error) Rejections() []ApplyRejection {
	var body struct {
		Rejected []ApplyRejection `json:"rejected"`
	}
	_ = json.Unmarshal(e.Body, &body) // any other body lists none
	return body.Rejected
}

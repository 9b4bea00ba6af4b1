package provider

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/content"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config/source"
)

// A provider's errors are written for the owner of the account. This file finds those that concern the account, and takes
// the keys and account names out of the others.

// redacted replaces a key or an account name.
const redacted = "[redacted]"

// ErrorResponse is what the gateway needs to know about a provider's error response.
type ErrorResponse struct {
	// BlamesAccount is true if the provider has rejected the operator's key, or the account has no credit.
	BlamesAccount bool
	// Message is the provider's explanation, which may still name the account.
	Message string
}

// maxErrorBody is the size in bytes of the longest error body that is passed on.
const maxErrorBody = 256 << 10

// ReadError buffers and decompresses an error response, and removes the keys from it. A body that can't be checked is dropped.
func ReadError(r *upstream.Response, keys Keys) (e ErrorResponse) {
	var body []byte
	if !r.Bodiless {
		body = errorBody(r)
		for _, key := range keys {
			body = bytes.ReplaceAll(body, key, []byte(redacted))
		}
		r.DropBody()
		r.Delete(content.EncodingHeader)
		r.Body = body
		r.Lasting = true
	}

	var parsed struct {
		Message string
		Error   struct {
			Message string
			Details []struct{ Reason string }
		}
	}
	// Gemini wraps the error of a stream in an array. Fields of other types are simply left empty.
	_ = json.NewDecoder(bytes.NewReader(bytes.TrimLeft(body, "[ \r\n"))).Decode(&parsed)
	e.Message = cmp.Or(parsed.Error.Message, parsed.Message)

	switch r.Status {
	case http.StatusUnauthorized, http.StatusPaymentRequired, http.StatusForbidden:
		e.BlamesAccount = true
	case http.StatusBadRequest:
		beginsMessage := func(start string) bool { return strings.HasPrefix(e.Message, start) }
		blamesKey := func(detail struct{ Reason string }) bool { return strings.HasPrefix(detail.Reason, "API_KEY_") }
		e.BlamesAccount = slices.ContainsFunc(accountMessages, beginsMessage) ||
			slices.ContainsFunc(parsed.Error.Details, blamesKey)
	}
	return e
}

// accountMessages lists how the messages begin with which Anthropic reports an account without credit, and Gemini a bad key.
var accountMessages = []string{
	"Your credit balance is too low",
	"You have reached your specified API usage limits",
	"You have reached your specified workspace API usage limits",
	"API key not valid",
	"API key expired",
}

// errorBody returns a copy of the response's body, or nil if that is too long, broken or in an unknown encoding.
func errorBody(r *upstream.Response) []byte {
	var from io.Reader = bytes.NewReader(r.Body)
	switch {
	case r.Held != nil:
		from = r.Held
	case r.Coming != nil:
		from = r.Coming
	}

	body, err := io.ReadAll(io.LimitReader(from, maxErrorBody+1))
	if err != nil || len(body) > maxErrorBody {
		return nil
	}
	if !content.IsEncoded(r.Fields) {
		return body
	}

	var plain bytes.Buffer
	if !content.Decode(r.Fields, &plain, [][]byte{body}, maxErrorBody) {
		return nil
	}
	return plain.Bytes()
}

var (
	// namedAccount matches the name that follows a word such as "organization".
	namedAccount = regexp.MustCompile("(?i)\\b(in (?:organization|project|workspace|account) " +
		"|(?:organization|project|workspace|account|consumer|deployment):? [(`'\"])" +
		"[^\\s()`'\"]*[^\\s()`'\".,:]") // the name, without final punctuation
	// accountID matches the IDs of OpenAI, Groq, OpenRouter, Anthropic and Google, and email addresses.
	accountID = regexp.MustCompile(`\b(?:org[-_]|proj_|wrkspc_|user[-_]|project_number:|projects/)[\w-]+` +
		`|\b[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}\b` + // a UUID
		`|[\w.+-]+@[\w-]+\.[\w.-]*\w`)
	// namingHeaders lists the lowercase prefixes of the response headers whose values name the account.
	namingHeaders = []string{"openai-organization", "openai-project", "anthropic-organization", "anthropic-workspace"}
)

// maxProviderMessage limits the part of a provider's message that a customer gets.
const maxProviderMessage = 1000

// WithoutAccountNames prepares the message of a provider's response for a customer.
func WithoutAccountNames(message string, response header.List) string {
	for _, f := range response {
		if header.HasAnyPrefix(f.Name, namingHeaders) && len(f.Value) >= 3 {
			message = strings.ReplaceAll(message, string(f.Value), redacted)
		}
	}
	message = namedAccount.ReplaceAllString(message, "${1}"+redacted)
	return source.Shorten(accountID.ReplaceAllString(message, redacted), maxProviderMessage)
}

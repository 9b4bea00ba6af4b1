package plugin

import (
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/config"
)

// Decision is what a step would do with a request.
type Decision string

// The possible decisions.
const (
	// Passed means that the request continues to the next plugin.
	Passed Decision = "pass"
	// Responded means that the plugin sends a response that is not an error.
	Responded Decision = "answer"
	// Rejected means that the plugin rejects the request with the error in Finding.Response.
	Rejected Decision = "refuse"
	// Called means that the request is forwarded to the backend.
	Called Decision = "call"
	// Unknown means that the outcome cannot be known without a real request. Later findings assume that the
	// request continues.
	Unknown Decision = "unknown"
	// Unreached means that an earlier plugin ended the request.
	Unreached Decision = "unreached"
)

// Finding describes what one step would do with a request, and why. It never contains secrets.
type Finding struct {
	// Plugins holds the plugin's name, or two names for the step that decides API and endpoint quotas together.
	Plugins []string `json:"plugins"`
	// Key is the setting's key in the native format, such as "auth.jwt". It is only set for native APIs.
	Key      string   `json:"key,omitempty"`
	Decision Decision `json:"decision"`
	// Reason is a human-readable explanation.
	Reason string `json:"reason"`
	// StringToSign is the string that the client must sign, with LF line endings. Only HMAC sets it.
	StringToSign string `json:"stringToSign,omitempty"`
	// Response is set if Decision is Responded or Rejected.
	Response *Response `json:"answer,omitempty"`
}

// Ends reports whether the request ends at this step.
func (f *Finding) Ends() bool { return f.Decision == Responded || f.Decision == Rejected }

// Response describes a response that the gateway would generate.
type Response struct {
	Status int `json:"status"`
	// ResultCode and ResultMessage are only set for gateway errors.
	ResultCode    int    `json:"resultCode,omitempty"`
	ResultMessage string `json:"resultMessage,omitempty"`
	// Headers holds the configured headers.
	Headers map[string]string `json:"headers,omitempty"`
	// BodyBytes is the length of the configured body.
	BodyBytes int `json:"bodyBytes,omitempty"`
}

// RejectedWith converts an error to a Response.
func RejectedWith(e *apierror.Sealed) *Response {
	return &Response{Status: e.Status, ResultCode: e.Code, ResultMessage: e.Error()}
}

func pass(reason string) Finding {
	return Finding{Decision: Passed, Reason: reason}
}

func unknown(reason string) Finding {
	return Finding{Decision: Unknown, Reason: reason}
}

func reject(e *apierror.Sealed, reason string) Finding {
	return Finding{Decision: Rejected, Reason: reason, Response: RejectedWith(e)}
}

func respond(m *mock, reason string) Finding {
	response := &Response{Status: m.status, BodyBytes: len(m.body)}
	for _, h := range m.headers {
		if response.Headers == nil {
			response.Headers = map[string]string{}
		}
		name, value := string(h[0]), string(h[1])
		response.Headers[name] = Shown(name, value)
	}
	return Finding{Decision: Responded, Reason: reason, Response: response}
}

// Shown returns a configured header's value for display, masking it if the name suggests a credential.
func Shown(name, value string) string {
	if header.SuggestsCredential(name) {
		return config.SecretPlaceholder
	}
	return value
}

// Explain describes what CORS would do with a request. The result is empty if CORS is not configured.
func (a *API) Explain(e *Exchange) (findings []Finding) {
	if a.cors != nil {
		findings = append(findings, explain(a.cors, 0, e))
	}
	return findings
}

// Explain describes what each step would do with a request.
func (ch *Chain) Explain(e *Exchange) (findings []Finding) {
	ended := false
	for i, s := range ch.steps {
		if q, ok := s.(*usageQuota); ok && q.ignores(e) {
			continue
		}

		f := Finding{Plugins: pluginsOf(s, ch.slots[i]), Key: e.keyOf(s, ch.slots[i]), Decision: Unreached}
		f.Reason = e.term("an earlier plugin responds to the request", "an earlier step ends the request")
		if !ended {
			f = explain(s, ch.slots[i], e)
			ended = f.Ends()
		} else if h, signed := s.(*hmacAuth); signed { // useful even if the step isn't reached
			f.StringToSign = h.stringToSign(e)
		}
		findings = append(findings, f)
	}
	return findings
}

func explain(s Step, slot int, e *Exchange) Finding {
	f := s.Explain(e)
	f.Plugins = pluginsOf(s, slot)
	f.Key = e.keyOf(s, slot)
	return f
}

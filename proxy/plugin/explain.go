package plugin

import (
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
)

// Decision is what a step would do with a call.
type Decision string

// The decisions.
const (
	// Passed: the call continues with the next plugin.
	Passed Decision = "pass"
	// Responded: the plugin answers, and the answer is not an error.
	Responded Decision = "answer"
	// Rejected: the plugin refuses the call. Answer has the error.
	Rejected Decision = "refuse"
	// Called: the gateway calls the backend, and the client gets its response.
	Called Decision = "call"
	// Unknown: only a real call can show the decision. The findings of later plugins assume that
	// the call continues.
	Unknown Decision = "unknown"
	// Unreached: an earlier plugin has ended the call.
	Unreached Decision = "unreached"
)

// Finding is what one step would do with a call, and why. It never contains a secret.
type Finding struct {
	// Plugins has the name of the plugin. It has two names if domain and endpoint both may have a
	// quota, because the quotas are decided together.
	Plugins  []string `json:"plugins"`
	Decision Decision `json:"decision"`
	// Reason is a text for people.
	Reason string `json:"reason"`
	// StringToSign is the text that the client must sign for HMAC. Other plugins leave it empty.
	// Its lines end with LF.
	StringToSign string `json:"stringToSign,omitempty"`
	// Response is the response to the client. It is nil unless Decision is Answered or Refused.
	Response *Response `json:"answer,omitempty"`
}

// Ends reports whether the call ends at this step.
func (f *Finding) Ends() bool { return f.Decision == Responded || f.Decision == Rejected }

// Response is a response that the gateway itself would give.
type Response struct {
	Status int `json:"status"`
	// ResultCode and ResultMessage are the fields of an error. They are 0 and empty if the
	// response is not an error of the gateway.
	ResultCode    int    `json:"resultCode,omitempty"`
	ResultMessage string `json:"resultMessage,omitempty"`
	// Headers are the configured headers, by name.
	Headers map[string]string `json:"headers,omitempty"`
	// BodyBytes is the length of the configured body.
	BodyBytes int `json:"bodyBytes,omitempty"`
}

// RejectedWith converts an error to an Answer.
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
	a := &Response{Status: m.status, BodyBytes: len(m.body)}
	for _, h := range m.headers {
		if a.Headers == nil {
			a.Headers = map[string]string{}
		}
		name, value := string(h[0]), string(h[1])
		a.Headers[name] = Shown(name, value)
	}
	return Finding{Decision: Responded, Reason: reason, Response: a}
}

// Shown returns the value of a configured header for display. It returns a placeholder if the
// name suggests that the value is a credential.
func Shown(name, value string) string {
	lower := strings.ToLower(name)
	for _, word := range [...]string{"auth", "cookie", "token", "key", "secret", "password", "credential", "signature", "session"} {
		if strings.Contains(lower, word) {
			return catalog.SecretPlaceholder
		}
	}
	return value
}

// Explain says what CORS would do with a call. The list is empty if the domain has no CORS.
func (d *Domain) Explain(c *Exchange) (findings []Finding) {
	if d.cors != nil {
		findings = append(findings, explain(d.cors, 0, c))
	}
	return findings
}

// Explain says what each step would do with a call, in the order of the steps.
func (ch *Chain) Explain(c *Exchange) (findings []Finding) {
	over := false
	for i, s := range ch.steps {
		f := Finding{Plugins: order[ch.slots[i]].plugins, Decision: Unreached, Reason: "an earlier plugin answers the request"}
		if !over {
			f = explain(s, ch.slots[i], c)
			over = f.Ends()
		} else if _, signed := s.(*hmacAuth); signed { // people may call Explain to see stringToSign
			f.StringToSign = stringToSign(c)
		}
		findings = append(findings, f)
	}
	return findings
}

func explain(s Step, slot int, c *Exchange) Finding {
	f := s.Explain(c)
	f.Plugins = order[slot].plugins
	return f
}

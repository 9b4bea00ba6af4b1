package dev

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// requests makes a line for people of each line of an access log.
type requests struct {
	out  *printer
	node string
	many bool // there are several nodes
	rest []byte
}

// entry is what it needs of an access log's line.
type entry struct {
	Time       time.Time `json:"time"`
	Method     string    `json:"method"`
	Path       string    `json:"path"`
	Domain     string    `json:"domain"`
	Status     int       `json:"status"`
	ResultCode int       `json:"resultCode"`
	Plugin     string    `json:"plugin"`
	Upstream   string    `json:"upstreamAddress"`
	Cut        string    `json:"cut"`
}

// Write takes lines of JSON (io.Writer).
func (r *requests) Write(text []byte) (int, error) {
	r.rest = append(r.rest, text...)
	var lines strings.Builder
	for {
		line, rest, whole := bytes.Cut(r.rest, []byte("\n"))
		if !whole {
			break
		}
		r.rest = rest
		var e entry
		if err := json.Unmarshal(line, &e); err != nil {
			return len(text), err
		}
		lines.WriteString(e.Time.Local().Format("15:04:05  "))
		if r.many {
			lines.WriteString(r.node + "  ")
		}
		lines.WriteString(e.String() + "\n")
	}
	if lines.Len() > 0 {
		r.out.printf("%s", lines.String())
	}
	return len(text), nil
}

// String is the request, its status, and why the backend did not answer it.
func (e entry) String() string {
	line := fmt.Sprintf("%s %-32s  %d", cmp.Or(printable(e.Method), "?"), cmp.Or(printable(e.Path), "?"), e.Status)
	if why := e.why(); why != "" {
		line += "  " + why
	}
	return line
}

// why says who answered in place of the backend, and for what reason; empty for an answer
// of the backend that is no error.
func (e entry) why() string {
	server := cmp.Or(e.Upstream, "its address")
	switch {
	case e.ResultCode != 0:
		why := reasons[e.ResultCode]
		if e.ResultCode == 40300 && e.Plugin == "CORS" {
			why = "CORS does not allow this origin, method or header"
		}
		return fmt.Sprintf("%s (%d)", strings.ReplaceAll(cmp.Or(why, "refused"), "SERVER", server), e.ResultCode)
	case e.Cut == "client":
		return "the client left before the end of the response"
	case e.Cut != "":
		return "the response broke off"
	case e.Upstream != "" && e.Status >= 400:
		return "the answer of the backend at " + e.Upstream
	case e.Plugin != "" && e.Upstream == "":
		return "answered by " + e.Plugin
	}
	return ""
}

// reasons are the result codes in plain words. SERVER stands for the address of the backend.
var reasons = map[int]string{
	20001: "the HMAC signature is missing, wrong or too old",
	20002: "the token (JWT) is missing, wrong or has expired",
	20004: "the quota is used up; the header Retry-After has the seconds until the window ends",
	20005: "the pattern of URI_REWRITE has a mistake",
	20006: "the new path of URI_REWRITE has a mistake",
	20008: "the server of PRE_API or FORWARD_AUTH does not answer",
	40000: "the request is malformed",
	40001: "the request does not match the document",
	40100: "the API key is missing or unknown",
	40300: "IPACL does not allow the address of the client",
	40301: "the API allows https only",
	40302: "the token lacks a scope that the endpoint needs",
	40303: "the key belongs to a product without this API",
	40304: "the consumer is suspended",
	40400: "no API has this path",
	40401: "the document has no such path, or not with this method",
	40800: "the body of the request came too slowly",
	41300: "the body of the request is too large",
	41700: "the header Expect asks for something unknown",
	42900: "the client has too many connections or requests at once",
	42901: "too many requests run at the same time (CONCURRENCY)",
	43100: "the header of the request is too large",
	50000: "an error inside Tollgate",
	50100: "the method is unknown",
	50200: "the backend at SERVER does not answer: is it running?",
	50201: "no backend is healthy",
	50300: "the quota cannot be decided now",
	50301: "the node is not ready, or full",
	50302: "the node has never reached the identity provider for its keys",
	50400: "the backend at SERVER took too long",
	50800: "the URL of the backend leads back to this gateway",
}

// printable is text of a client, fit for a terminal.
func printable(text string) string {
	return strings.Map(func(c rune) rune {
		if c < ' ' || c >= 0x7f && c < 0xa0 {
			return '?'
		}
		return c
	}, text)
}

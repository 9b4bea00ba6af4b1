package main

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestStatusShowsExpiredCertificates(t *testing.T) {
	t.Parallel()
	responses := map[string]string{
		"/v1/cluster": clusterResponse,
		"/v1/overview": `{"now":1767323046,"certificates":[{"use":"clients","names":["old.example"],"endsAt":1767323045,"nodes":["n1"]},` +
			`{"use":"backend","domain":"shop","names":["soon.example"],"endsAt":1767409445,"nodes":["n1","n2"]}]}`,
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte(cmp.Or(responses[r.URL.Path], "[]")))
	}))
	defer s.Close()
	const want = "\n\nCERTIFICATE   STATE         VALID UNTIL           USE           NODES\n" +
		"old.example   expired       2026-01-02T03:04:05Z  clients       n1\n" +
		"soon.example  expires soon  2026-01-03T03:04:05Z  backend shop  n1, n2\n\nNo quota"
	if got := (command{args: []string{"status", "--admin-url", s.URL}}).run(t.Context()); !strings.Contains(got.out, want) {
		t.Errorf("got %+v\nwant %s", got, want)
	}
	if got := (command{args: []string{"status", "--json", "--admin-url", s.URL}}).run(t.Context()); !strings.Contains(got.out, `"expired":true`) {
		t.Errorf("got %+v", got)
	}
}

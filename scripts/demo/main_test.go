package main

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// TestCall checks that the demo fails if more or fewer requests are admitted than the quota allows, or if one
// reaches the backend twice. `make demo` is tested against real nodes where Tollgate is installed.
func TestCall(t *testing.T) {
	const refusal = `{"header":{"resultCode":20004,"resultMessage":"","isSuccessful":false}}`
	native, toast := apis[0], apis[1]
	for _, c := range []struct {
		api            demoAPI
		number, status int
		body           string
		ok             bool
	}{
		{native, 10, 200, `{"request":10}`, true},
		{native, 10, 200, `{"request":11}`, false},
		{native, 11, 429, `{"status":429,"code":20004}`, true},
		{native, 11, 429, `{"status":429,"code":42900}`, false},
		{native, 11, 403, refusal, false},
		{toast, 10, 200, `{"request":20}`, true},
		{toast, 10, 403, refusal, false},
		{toast, 11, 403, refusal, true},
		{toast, 11, 200, `{"request":21}`, false},
		{toast, 11, 403, `{"header":{"resultCode":40300}}`, false},
		{toast, 11, 503, refusal, false},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			_, _ = w.Write([]byte(c.body))
		}))
		said, err := c.api.call(t.Context(), http.DefaultClient, server.URL, c.number)
		server.Close()
		if (err == nil) != c.ok {
			t.Errorf("request %d, answered %d %s: %q, %v", c.number, c.status, c.body, said, err)
		}
	}
}

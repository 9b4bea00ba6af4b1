package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/rejections"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// crashBaseline is the content of testdata/released/NAME-crashed.json. It describes a cluster that was killed while it
// held leases and reservations, so it lists what must be true after a restart, rather than what the release reported.
type crashBaseline struct {
	Members    []any            `json:"members"`
	Probes     []probe          `json:"probes"`
	Rejections []rejectionCount `json:"rejections"`
}

// probe is a request with its expected response. It must be safe to repeat.
type probe struct {
	// Request is a method and a path. Paths below /v1 go to the admin API, and all others to the proxy.
	Request string `json:"request"`
	APIKey  string `json:"apiKey,omitempty"`
	Body    string `json:"body,omitempty"`
	// Status is the expected status, or 0 for HTTP 200.
	Status int `json:"status,omitempty"`
	// Want is the part of the response's JSON that matters; see includes.
	Want any `json:"want,omitempty"`
	// Only is set if the probe applies to just one source of data. For example, a restore keeps the cluster's own audit log.
	Only string `json:"only,omitempty"`
}

// The values of probe.Only.
const (
	afterRestart = "restart"
	afterRestore = "restore"
)

// rejectionCount is how often a node has rejected a consumer's requests with an error code.
type rejectionCount struct {
	Node     string `json:"node"`
	Product  string `json:"product"`
	Consumer string `json:"consumer"`
	Code     int    `json:"code"`
	Count    uint64 `json:"count"`
}

// checkCrashed checks the data directories and the backup whose file names begin with base.
func checkCrashed(t *testing.T, binary, base string) {
	raw, err := os.ReadFile(base + ".json")
	if err != nil {
		t.Fatal(err)
	}
	var want crashBaseline
	if err := json.Unmarshal(raw, &want); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	written := unpack(t, base+".tgz", dir)
	for _, c := range want.Rejections {
		if got := c.read(t, dir, written); got != c.Count {
			t.Errorf("the rejection history has a count of %d, want %+v", got, c)
		}
	}
	restarted := &released{t: t, env: clockAt(written)}
	restarted.startAll(binary, dir, want.Members)
	for _, p := range want.Probes {
		if p.Only != afterRestore {
			p.await(t, restarted.nodes[0])
		}
	}
	for _, p := range restarted.nodes {
		p.kill()
	}
	t.Log("the data directories are as expected; restoring the backup")
	fresh := restored(t, binary, base+".backup", written)[2]
	for _, p := range want.Probes {
		if p.Only != afterRestart {
			p.await(t, fresh)
		}
	}
}

// read returns the count from a copy of the node's journal, as of the given time.
func (c rejectionCount) read(t *testing.T, dir string, now time.Time) (count uint64) {
	t.Helper()
	journal, err := os.ReadFile(filepath.Join(dir, c.Node, "rejections.log"))
	if err != nil {
		return 0
	}
	copied := t.TempDir()
	if err := os.WriteFile(filepath.Join(copied, "rejections.log"), journal, 0o600); err != nil {
		t.Fatal(err)
	}
	history := rejections.Open(rejections.Config{Dir: copied, Clock: func() time.Time { return now }, Logger: slog.New(slog.DiscardHandler)})
	defer history.Close()
	query := rejections.Query{Owners: []string{c.Product}, ID: c.Consumer, From: now.Add(-24 * time.Hour), To: now.Add(time.Hour)}
	result, err := rejections.Merge([][]byte{history.Query(query)})
	if err != nil {
		t.Fatal(err)
	}
	for _, minute := range result.Counts {
		if minute.Code == c.Code {
			count += minute.N
		}
	}
	return count
}

// send sends the probe's request to a node.
func (p probe) send(node *process) (status int, body []byte, err error) {
	method, path, _ := strings.Cut(p.Request, " ")
	addr := node.listen
	if strings.HasPrefix(path, "/v1/") {
		addr = node.admin
	}
	req, err := http.NewRequest(method, "http://"+addr+path, strings.NewReader(p.Body))
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	if p.APIKey != "" {
		req.Header.Set("X-Api-Key", p.APIKey)
	}
	resp, err := patient.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}

// await retries the request until the response is as expected, because a cluster takes a while to notice what a crash has lost.
func (p probe) await(t *testing.T, node *process) {
	t.Helper()
	wantStatus := cmp.Or(p.Status, http.StatusOK)
	poll.Until(t, p.Request+" gets the expected response", func() error {
		status, body, err := p.send(node)
		if err != nil {
			return err
		}

		var got any
		_ = json.Unmarshal(body, &got) // not every response is JSON
		if status == wantStatus && (p.Want == nil || includes(got, p.Want)) {
			return nil
		}

		want, _ := json.Marshal(p.Want)
		return fmt.Errorf("\n got %d %s\nwant %d %s", status, body, wantStatus, want)
	})
}

// includes reports whether a JSON value has all of want's fields and list items. It may have others, so that later
// releases can add fields.
func includes(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		fields, ok := got.(map[string]any)
		for name, value := range want {
			ok = ok && includes(fields[name], value)
		}
		return ok
	case []any:
		items, ok := got.([]any)
		for _, wanted := range want {
			ok = ok && slices.ContainsFunc(items, func(item any) bool { return includes(item, wanted) })
		}
		return ok
	}
	return got == want
}

package main

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/nodetest/program"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// releasedToken is the TOLLGATE_TOKEN for the 2b1396f-token archive.
const releasedToken = "56a5bdcb131e5150fdfe4a3ae4b8a826cbb2dfa819539bfb40f1e76a83f57a20"

// envClockOffset is the duration that openInThePast adds to the clock.
const envClockOffset = "TEST_CLOCK_OFFSET"

// clockAt returns an environment in which the test binary acts as the program, with its nodes' clocks starting at the
// given time. A release binary has no such setting.
func clockAt(start time.Time) []string {
	return []string{envChild + "=in the past", envClockOffset + "=" + time.Until(start).String()}
}

func openInThePast(ctx context.Context, cfg node.Config) (runningNode, error) {
	offset, err := time.ParseDuration(os.Getenv(envClockOffset))
	if err != nil {
		return nil, err
	}

	cfg.Clock = func() time.Time { return time.Now().Add(offset) }
	return openNode(ctx, cfg)
}

// TestReleasedData starts nodes on data written by earlier releases, and compares their state with what that
// release reported. In testdata/released, NAME.tgz contains the data directories and NAME.json the admin API
// responses. NAME.backup, if present, is a backup of the same state. For NAME-crashed, see crashBaseline. These
// files are never regenerated, but keepData and keepCrashed add them for a new release.
//
// The nodes run at the time when the data was saved, so that its windows, keys and usage records never expire.
func TestReleasedData(t *testing.T) {
	t.Parallel()
	if *releasedBinary != "" {
		keepData(t)
		keepCrashed(t)
		return
	}
	archives, err := filepath.Glob("testdata/released/*.tgz")
	if err != nil || len(archives) < 8 {
		t.Fatalf("%d archives, %v", len(archives), err)
	}
	binary := os.Args[0]
	version, err := exec.Command(program.Path(t), "version").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, archive := range archives {
		name := strings.TrimSuffix(filepath.Base(archive), ".tgz")
		t.Run(name, func(t *testing.T) {
			if strings.HasSuffix(name, "-crashed") {
				checkCrashed(t, binary, strings.TrimSuffix(archive, ".tgz"))
				return
			}
			raw, err := os.ReadFile(strings.TrimSuffix(archive, ".tgz") + ".json")
			if err != nil {
				t.Fatal(err)
			}
			var want map[string]any
			if err := json.Unmarshal(raw, &want); err != nil {
				t.Fatal(err)
			}
			dir := t.TempDir()
			saved := unpack(t, archive, dir)
			r := &released{t: t, env: clockAt(saved)}
			if strings.HasSuffix(name, "token") {
				r.token = releasedToken
			}
			r.startAll(binary, dir, want["members"].([]any))
			upgraded := !slices.Contains(strings.Fields(string(version)), releaseOf(name))
			for _, p := range r.nodes {
				if log, err := os.ReadFile(p.log); err != nil || upgraded && !strings.Contains(string(log), "release="+releaseOf(name)) {
					t.Errorf("%s did not log that an older release wrote its data: %v", p.id, err)
				}
			}
			r.wantState(want)
			if backup := strings.TrimSuffix(archive, ".tgz") + ".backup"; exists(backup) {
				fresh := &released{t: t, nodes: restored(t, binary, backup, saved)}
				delete(want, "clusterId")
				delete(want, "members")
				fresh.wantState(want)
			}
			if r.token == "" {
				return
			}
			for _, p := range r.nodes {
				if response, err := fetch(patient, "GET", p.admin, "/v1/domains", ""); err != nil || response.status != http.StatusUnauthorized {
					t.Errorf("%s accepts unauthenticated requests: %+v %v", p.id, response, err)
				}
			}
		})
	}
}

// restored starts a new cluster at the time when a backup was saved, and restores the backup through the last node.
// The others take up to a minute to copy its usage records.
func restored(t *testing.T, binary, backup string, saved time.Time) []*process {
	t.Helper()
	env := clockAt(saved)
	nodes := runIn(t, t.TempDir(), binary, env...).all

	restore := exec.Command(binary, "restore", backup, "--admin-url", "http://"+nodes[2].admin)
	restore.Env = append(os.Environ(), env...)
	if out, err := restore.CombinedOutput(); err != nil {
		t.Fatalf("restore: %v\n%s", err, out)
	}
	return nodes
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// wantState compares the cluster's state with the parts that a release has reported.
func (r *released) wantState(want map[string]any) {
	r.t.Helper()
	got := r.state()
	for _, key := range slices.Sorted(maps.Keys(want)) {
		if !reflect.DeepEqual(got[key], want[key]) {
			r.t.Errorf("%s\n got %v\nwant %v", key, got[key], want[key])
		}
	}
}

// releaseOf returns the release name that a node reports for an archive. The first releases did not store their
// names.
func releaseOf(archive string) string {
	if release, _, _ := strings.Cut(archive, "-"); strings.Contains(release, ".") {
		return release
	}
	return `"dde1f2a or older"`
}

// unpack extracts an archive, and returns when its last file was written.
func unpack(t *testing.T, archive, dir string) (written time.Time) {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	zipped, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for files := tar.NewReader(zipped); ; {
		head, err := files.Next()
		if errors.Is(err, io.EOF) {
			return written.Add(time.Second) // tar rounds to seconds
		}
		if err != nil {
			t.Fatal(err)
		}
		if head.ModTime.After(written) {
			written = head.ModTime
		}
		path := filepath.Join(dir, filepath.FromSlash(head.Name))
		if head.Typeflag == tar.TypeDir {
			if err := os.MkdirAll(path, 0o700); err != nil {
				t.Fatal(err)
			}
			continue
		}
		to, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(to, files); err != nil {
			t.Fatal(err)
		}
		if err := to.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// released is a cluster running on an earlier release's data.
type released struct {
	t     *testing.T
	token string
	env   []string
	nodes []*process
	moved map[string]string // new address to old address
}

// startAll starts the nodes on new addresses and waits until they are ready.
func (r *released) startAll(binary, dir string, members []any) {
	r.t.Helper()
	r.moved = map[string]string{}
	for _, entry := range members {
		m := entry.(map[string]any)
		p := &process{t: r.t, id: m["id"].(string), listen: nodetest.FreeAddr(r.t), admin: nodetest.FreeAddr(r.t), peers: nodetest.FreeAddr(r.t), binary: binary}
		p.log = filepath.Join(dir, p.id+".log")
		r.moved[p.listen], r.moved[p.admin], r.moved[p.peers] = m["proxyAddress"].(string), m["adminAddress"].(string), m["clusterAddress"].(string)
		p.env = slices.Clone(r.env)
		if r.token != "" {
			p.env = append(p.env, "TOLLGATE_TOKEN="+r.token)
		}
		r.nodes = append(r.nodes, p)
	}
	var join []string
	for _, p := range r.nodes {
		join = append(join, "http://"+p.admin)
	}
	r.t.Cleanup(func() {
		for _, p := range r.nodes {
			if p.run != nil {
				p.run.Kill()
			}
			if log, err := os.ReadFile(p.log); r.t.Failed() && err == nil {
				r.t.Logf("the end of %s's log:\n%s", p.id, log[max(0, len(log)-2000):])
			}
		}
	})
	for _, p := range r.nodes {
		p.args = []string{"node", "--id", p.id, "--data-dir", filepath.Join(dir, p.id), "--disk-timeout", "1m",
			"--listen", p.listen, "--admin", p.admin, "--cluster", p.peers, "--join", strings.Join(join, ",")}
		p.start()
	}
	for _, p := range r.nodes {
		poll.Until(r.t, p.id+" is ready", p.ready)
		poll.Until(r.t, p.id+" knows where all are", func() error {
			var status struct {
				Members []struct{ ClusterAddress, AdminAddress, ProxyAddress string }
			}
			r.read(p, "/v1/cluster", &status)
			known := 0
			for _, m := range status.Members {
				if r.moved[m.ClusterAddress] != "" && r.moved[m.AdminAddress] != "" && r.moved[m.ProxyAddress] != "" {
					known++
				}
			}
			return poll.Equal(known, len(r.nodes))
		})
	}
}

// read decodes an admin API response. An error becomes {"status": …}.
func (r *released) read(p *process, path string, into any) {
	r.t.Helper()
	var body []byte
	poll.Until(r.t, p.id+" responds to GET "+path, func() error { // a busy machine may lose the leader
		req, err := http.NewRequestWithContext(r.t.Context(), http.MethodGet, "http://"+p.admin+path, nil)
		if err != nil {
			r.t.Fatal(err)
		}
		if r.token != "" {
			req.Header.Set("Authorization", "Bearer "+r.token)
		}
		resp, err := patient.Do(req)
		if err != nil {
			r.t.Fatal(err)
		}
		defer resp.Body.Close()
		if body, err = io.ReadAll(resp.Body); err != nil {
			r.t.Fatal(err)
		}
		if resp.StatusCode != http.StatusOK {
			body = fmt.Appendf(nil, `{"status":%d}`, resp.StatusCode)
		}
		return poll.That(resp.StatusCode != http.StatusServiceUnavailable, resp)
	})
	if err := json.Unmarshal(body, into); err != nil {
		r.t.Fatalf("GET %s: %v", path, err)
	}
}

// state returns the cluster's state in the format of testdata/released/*.json.
func (r *released) state() map[string]any {
	p := r.nodes[len(r.nodes)-1]
	var cluster struct {
		ClusterID string
		Members   []map[string]any
	}
	r.read(p, "/v1/cluster", &cluster)
	var members []any
	for _, m := range cluster.Members {
		kept := map[string]any{"id": m["id"], "voter": m["voter"]}
		for _, name := range []string{"clusterAddress", "adminAddress", "proxyAddress"} {
			kept[name] = r.moved[m[name].(string)]
		}
		members = append(members, kept)
	}
	state := map[string]any{"clusterId": cluster.ClusterID, "members": members}
	var domains, limits, products []struct{ Key string }
	r.read(p, "/v1/domains", &domains)
	r.read(p, "/v1/domains?ratelimit=true", &limits) // rate limit service domains
	r.read(p, "/v1/products", &products)
	domains = append(append(domains, limits...), products...)
	if slices.ContainsFunc(products, func(p struct{ Key string }) bool { return p.Key == "agents" }) {
		var balance any
		r.read(p, "/v1/apis/agents/consumers/bot/balance", &balance)
		state["balance"] = balance
	}
	for _, d := range domains {
		path := "/v1/domains/" + d.Key
		for name, query := range map[string]string{"draft ": "?secrets=true", "live ": "?deployed=true&secrets=true"} {
			var document any
			r.read(p, path+query, &document)
			state[name+d.Key] = document
		}
		var quota struct {
			Conditions []map[string]any
			Top        []map[string]any
		}
		r.read(p, path+"/quota?top=20", &quota)
		state["quota "+d.Key] = conditions(quota.Conditions)
		if quota.Top == nil {
			continue
		}
		state["callers "+d.Key] = callers(quota.Top)
		var consumers, used any
		r.read(p, path+"/consumers", &consumers)
		state["consumers "+d.Key] = consumers
		r.read(p, "/v1/usage?by=consumer&from=2026-01-01&to=2126-01-01&domain="+url.QueryEscape(d.Key), &used)
		state["usage "+d.Key] = used
	}
	return state
}

// conditions normalizes a quota response. It ignores usage for windows of up to 40 days, which the saved responses
// leave out.
func conditions(list []map[string]any) any {
	kept := []any{}
	for _, c := range list {
		one := map[string]any{"endpoint": c["endpoint"], "maxUsageQuota": c["maxUsageQuota"], "resetTimeSeconds": c["resetTimeSeconds"]}
		if seconds, _ := c["resetTimeSeconds"].(float64); seconds > 40*86400 {
			used := 0.0
			for _, name := range []string{"used", "leased", "lost"} {
				n, _ := c[name].(float64)
				used += n
			}
			one["used"] = used
		}
		kept = append(kept, one)
	}
	return kept
}

// callers returns the top callers, sorted.
func callers(top []map[string]any) any {
	var rows []any
	for _, c := range top {
		rows = append(rows, []any{c["by"], c["digest"], c["used"], c["windowMax"]})
	}
	slices.SortFunc(rows, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	return rows
}

//go:build linux

package chaos

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest/program"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/testutil/poll"
	"github.com/tollgate/tollgate/store/testutil/release"
)

var allReleasesFlag = flag.Bool("chaos.all-releases", false, "upgrade from every release, not only from the latest")

// upgradable maps each release that supports a rolling upgrade to documents that it doesn't understand, and so
// could not serve.
var upgradable = map[string][][]byte{
	"90e576555617894cd668e1ab1713c34c24e65a3d": {newField(plugins{api: `"HTTP_PROXY":{"url":"http://127.0.0.1:1","timeoutMillis":500}`}), nativeFile},
	"dde1f2ae26a70f870c2e258f7cfc6f57a2a42a73": {newField(plugins{api: `"HTTP_PROXY":{"url":"http://127.0.0.1:1","protocol":"h2c","healthCheck":{"grpc":true}}`}), nativeFile},
	release.V100: {newField(plugins{
		api:      `"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":9,"resetTimeSeconds":60}]}`,
		endpoint: `"USAGE_COST":{"units":1,"settleFrom":[{"at":["/items/*/n"]}]}`,
	}), nativeFile},
	release.V110: {[]byte("apis:\n  new:\n    backend: http://127.0.0.1:1\n    allowEncodedSlashes: true\n    routes:\n      POST /x: {respond: {body: ok}}\n")},
	release.V120: nil, // no field has been added since
}

// plugins holds the JSON fields of a spec's API-level and endpoint-level plugins.
type plugins struct{ api, endpoint string }

// released builds a release's binary from the git history.
func released(t *testing.T, commit string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "tollgate")
	build := exec.Command("go", "-C", release.Source(t, commit), "build", "-o", binary, "./cmd/tollgate")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v\n%s", commit, err, out)
	}
	return binary
}

// newField returns a spec with the given plugins.
func newField(p plugins) []byte {
	return []byte(`{"swagger":"2.0","info":{"title":"New","version":"1"},"basePath":"/new","schemes":["http"],
	"paths":{"/x":{"post":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"ok"}}}}},
		"/y":{"post":{"x-toastcloud-apigw":{"plugins":{` + p.endpoint + `}}}}},
	"x-toastcloud-apigw":{"plugins":{` + p.api + `}}}`)
}

// nativeFile is in the native format, which releases before 1.1.0 can't read.
var nativeFile = []byte("apis:\n  native:\n    backend: http://127.0.0.1:1\n    limits: 100/m\n")

// refusesNewField waits until a node rejects a spec because some members don't support one of its fields. It
// retries because leadership can move on a busy machine.
func (c *cluster) refusesNewField(n *node, document []byte) error {
	taken := false
	err := c.await(n.id+" refuses a document with a new field", healTimeout, func() error {
		_, err := c.admin.of(n).Deploy(context.Background(), document)
		taken = err == nil
		if taken || strings.Contains(err.Error(), store.ErrUpgrading.Error()) {
			return nil
		}
		return err
	})
	if taken {
		return fmt.Errorf("%s takes a document with a field that not all nodes know", n.id)
	}
	return err
}

// isAtLatestLevel checks the cluster's feature level, which only a backup's header reports.
func (c *cluster) isAtLatestLevel() error {
	var file bytes.Buffer
	if _, err := c.admin.of(c.nodes[0]).Backup(context.Background(), &file); err != nil {
		return err
	}

	backup, err := store.ReadBackup(file.Bytes())
	if err != nil {
		return err
	}
	return poll.Equal(backup.Info.Level, store.KnownLevels().Latest)
}

// TestRollingUpgrade upgrades nodes one at a time under load. All guarantees must hold, and only the restarting
// node may drop requests. Documents with new fields are rejected until all nodes support them.
func TestRollingUpgrade(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}

	commits := []string{release.Latest}
	if *allReleasesFlag {
		commits = slices.Sorted(maps.Keys(upgradable))
	}
	for _, commit := range commits {
		t.Run(commit[:7], func(t *testing.T) { rollingUpgrade(t, commit, upgradable[commit]) })
	}
}

func rollingUpgrade(t *testing.T, commit string, documents [][]byte) {
	newer := program.Path(t)
	net, err := newWires(3)
	if err != nil {
		t.Fatal(err)
	}
	c := layOutCluster(t, released(t, commit), net, 3)
	c.waitLonger(20 * time.Second)
	c.startAll()
	rd := newRound(c, run{test: t.Name(), seed: *seedFlag, nodes: 3}, 1, nil)
	restarts := make([]span, len(c.nodes))
	rd.meanwhile = func(context.Context) error {
		for i, n := range c.nodes {
			restarts[i].begin = clock()
			if err := terminate(n.process()); err != nil {
				return err
			}
			n.binary = newer
			if err := n.start(); err != nil {
				return err
			}
			if err := c.await(n.id+" is ready", healTimeout, n.ready); err != nil {
				return err
			}
			restarts[i].end = clock()
			if i == len(c.nodes)-1 {
				break
			}
			for _, document := range documents {
				if err := c.refusesNewField(n, document); err != nil {
					return err
				}
			}
		}
		for _, document := range documents {
			if err := c.put(c.nodes[0], document); err != nil {
				return err
			}
		}
		return c.await("the cluster reaches the latest feature level", healTimeout, c.isAtLatestLevel)
	}
	f, found, err := rd.run()
	if err != nil {
		t.Fatal(err)
	}
	t.Log(f)
	for _, v := range found {
		t.Error(v)
	}
	for _, o := range rd.all {
		at := restarts[o.node]
		away := o.ret >= at.begin && o.call <= at.end
		if o.verdict != admitted && o.verdict != refused && o.timeout == patient && !away {
			t.Errorf("lost at a node that did not restart: %v", o)
		}
	}
}

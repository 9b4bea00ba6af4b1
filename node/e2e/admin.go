package e2e

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// Admin calls a node's admin API. After a change, it waits until all members serve it.
func Admin(t *testing.T, n *nodetest.Node, method, path, body string) Response {
	t.Helper()
	begin := time.Now()
	r := AdminAtOnce(t, n, method, path, body)
	if method != http.MethodGet {
		awaitMembers(n, r, begin)
	}
	return r
}

// AdminAtOnce is like Admin, but returns as soon as the node responds.
func AdminAtOnce(t *testing.T, n *nodetest.Node, method, path, body string) Response {
	t.Helper()
	r, err := WithLeader(t, func() (Response, error) { return TryCall(Client, method, n.AdminAddr(), path, body) })
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// awaitMembers waits for members that were too busy to confirm a change. The response lists most of them as pending,
// after waiting a second for each.
func awaitMembers(n *nodetest.Node, r Response, begin time.Time) {
	if r.Status == http.StatusOK && (strings.Contains(r.Body, `"pending":["`) || time.Since(begin) >= time.Second) {
		n.Spread()
	}
}

// WithLeader retries a request that failed for lack of a leader, which means that nothing was changed.
func WithLeader(t testing.TB, send func() (Response, error)) (r Response, err error) {
	t.Helper()
	for deadline := time.Now().Add(nodetest.Timeout); ; {
		r, err = send()
		if err != nil || !r.Says("the cluster currently has no leader") || time.Now().After(deadline) {
			return r, err
		}
		t.Logf("retrying after %v", r)
		time.Sleep(20 * time.Millisecond) // retry interval
	}
}

// Deploy imports and deploys a spec through the first node's admin API.
func Deploy(t *testing.T, c *nodetest.Cluster, document string) {
	t.Helper()
	Admin(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", document).WantStatus(t, 200)
}

// NewKey creates a consumer and returns its API key.
func NewKey(t *testing.T, n *nodetest.Node, owner, consumer string) string {
	t.Helper()
	var created struct{ Key string }
	path := "/v1/domains/" + owner + "/consumers/" + consumer
	Admin(t, n, "PUT", path, "{}").WantStatus(t, 200)
	Admin(t, n, "POST", path+"/keys", "").Into(t, &created)
	return created.Key
}

// IssueKey posts to a consumer's keys, or to a path below them.
func IssueKey(t *testing.T, n *nodetest.Node, path, body string) (k adminapi.KeyRotation) {
	t.Helper()
	r := Admin(t, n, "POST", path, body)
	r.WantStatus(t, 200)
	r.Into(t, &k)
	return k
}

// KeyDigest returns a key's hex-encoded SHA-256.
func KeyDigest(key string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(key))) }

// Backup takes a backup through a node.
func Backup(t *testing.T, n *nodetest.Node) []byte {
	t.Helper()
	r := Admin(t, n, "GET", "/v1/backup", "")
	if r.Status != 200 {
		t.Fatalf("%v", r)
	}
	return []byte(r.Body)
}

// Restore sends a backup to a node.
func Restore(t *testing.T, n *nodetest.Node, file []byte, query string) Response {
	t.Helper()

	begin := time.Now()
	r, err := WithLeader(t, func() (Response, error) {
		req, err := http.NewRequest("POST", n.AdminURL()+"/v1/restore"+query, bytes.NewReader(file))
		if err != nil {
			return Response{}, err
		}
		req.Header.Set("Content-Type", "application/octet-stream")
		return Send(Client, req)
	})
	if err != nil {
		t.Fatal(err)
	}

	awaitMembers(n, r, begin)
	return r
}

// ClusterState returns a node's view of the cluster. Rejected requests must not change it.
func ClusterState(t *testing.T, n *nodetest.Node) string {
	t.Helper()
	var out strings.Builder

	// A busy machine can change the leader at any time.
	read := func(path string) (r Response) {
		poll.Until(t, n.ID+" responds to GET "+path, func() error {
			r = Admin(t, n, "GET", path, "")
			return poll.That(r.Status != http.StatusServiceUnavailable, r)
		})
		return r
	}

	var apis []struct{ Key string }
	list := read("/v1/domains")
	list.Into(t, &apis)
	out.WriteString(list.Body + "\n")
	for _, api := range apis {
		for _, path := range []string{"?secrets=true", "?secrets=true&deployed=true", "/quota"} {
			out.WriteString(read("/v1/domains/"+api.Key+path).String() + "\n")
		}
	}

	for _, s := range n.Store().Servers().List {
		fmt.Fprintf(&out, "%+v\n", s)
	}
	fmt.Fprintf(&out, "%+v\n", n.Store().Members())
	return out.String()
}

// AwaitUsed waits until the first limit of an API has settled at that many units.
func AwaitUsed(t *testing.T, n *nodetest.Node, name string, used uint64) {
	t.Helper()
	poll.Until(t, name+" to count "+strconv.FormatUint(used, 10), func() error {
		var q struct {
			Conditions []struct{ Used, Reserved uint64 }
		}
		Admin(t, n, "GET", "/v1/domains/"+name+"/quota", "").Into(t, &q)
		return poll.That(q.Conditions[0].Used == used && q.Conditions[0].Reserved == 0, q)
	})
}

// AwaitHeld waits until a node holds that many requests because of a limit's wait.
func AwaitHeld(t *testing.T, n *nodetest.Node, count string) {
	t.Helper()
	poll.Until(t, count+" held requests", func() error {
		return poll.Contains(Admin(t, n, "GET", "/metrics", "").Body, "\ntollgate_quota_held_requests "+count+"\n")
	})
}

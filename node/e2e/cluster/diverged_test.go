package cluster

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestDiverged tampers with one node's log on disk. The others must detect the divergence and carry on, while
// that node stops deciding requests and reports why.
func TestDiverged(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3, func(cfg *nodetest.Config) { cfg.CheckpointEvery = 100 * time.Millisecond })
	c.Deploy(e2e.QuotaSpec([][2]int{{100, 3600}}, nil))
	c.Raised()
	victim := c.Nodes[2]
	victim.Stop()
	falsify(t, filepath.Join(victim.Config().DataDir, "raft.db"), victim.ID)
	victim.Start()
	poll.Until(t, "it is found", func() error {
		r := readyz(t, victim)
		return poll.That(r.Status == 503 && strings.Contains(r.Body, "diverged from the cluster's"), r)
	})
	poll.Until(t, "it rejects clients", func() error { return poll.That(e2e.RefusesClients(victim.ProxyAddr())) })
	if v, err := victim.Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint}); err == nil {
		t.Errorf("it decides: %+v", v)
	}
	poll.Until(t, "the others decide", func() error {
		v, err := c.Nodes[0].Cluster().Take(&quota.Request{Owner: "d", Endpoint: e2e.QuotaEndpoint})
		return poll.That(err == nil && v.Admitted, err, v)
	})
	for _, n := range c.Nodes[:2] {
		if why := n.Cluster().Diverged(); why != "" {
			t.Errorf("%s: %s", n.ID, why)
		}
	}
}

// falsify edits a closed log to change a member's address. It removes the checksums that would reveal the edit.
func falsify(t *testing.T, path, member string) {
	t.Helper()
	if err := os.Remove(filepath.Join(filepath.Dir(path), "log.receipt")); err != nil {
		t.Fatal(err)
	}
	db, err := raftboltdb.NewBoltStore(path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	found := false
	last, err := db.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	for i := uint64(1); i <= last; i++ {
		var entry raft.Log
		if err := db.GetLog(i, &entry); err != nil {
			t.Fatal(err)
		}
		if cmd, err := store.DecodeCommand(entry.Data); err == nil && cmd.Kind == store.KindMember && cmd.Member.ID == member {
			entry.Data = bytes.Replace(entry.Data, []byte("127."), []byte("126."), 1)
			entry.Extensions = nil
			if err := db.StoreLog(&entry); err != nil {
				t.Fatal(err)
			}
			found = true
		}
	}
	if !found {
		t.Fatal("the log does not have the member")
	}
}

package acme

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/nodetest/process"
	"github.com/tollgate/tollgate/node/nodetest/program"
	"github.com/tollgate/tollgate/scripts/test/counterparts/authority"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// member is a node in a separate process, so that it can be killed.
type member struct {
	t             *testing.T
	id            string
	command       process.Command
	listen, admin string
	client        *api.Client
	running       *process.Process
}

// members configures a cluster of n nodes that orders certificates from a CA.
func members(t *testing.T, a *authority.CA, n int) (all []*member) {
	t.Helper()
	dir := t.TempDir()
	binary := program.Path(t)
	key := filepath.Join(dir, "cluster.key")
	if err := os.WriteFile(key, []byte(clusterKey), 0o600); err != nil {
		t.Fatal(err)
	}
	trust, err := node.AdminTrust("", clusterKey)
	if err != nil {
		t.Fatal(err)
	}
	var admins []string
	for i := range n {
		m := &member{t: t, id: fmt.Sprint("n", i+1), listen: nodetest.FreeAddr(t), admin: nodetest.FreeAddr(t)}
		m.client = &api.Client{URL: "https://" + m.admin, HTTP: &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: trust}, CheckRedirect: api.NoRedirect}}
		admins = append(admins, m.client.URL)
		all = append(all, m)
	}
	for _, m := range all {
		m.command = process.Command{Name: m.id, Path: binary, Log: filepath.Join(dir, m.id+".log"), Args: []string{
			"node", "--id", m.id, "--data-dir", filepath.Join(dir, m.id), "--bootstrap", "--join", strings.Join(admins, ","),
			"--listen", m.listen, "--admin", m.admin, "--cluster", nodetest.FreeAddr(t), "--cluster-key-file", key,
			"--acme-email", "ops@shop.test", "--acme-ca", a.URL, "--acme-ca-root", a.RootFile,
			"--election-timeout", "1s", "--disk-timeout", "1m",
		}}
		t.Cleanup(func() {
			if m.running != nil {
				m.running.Kill()
			}
			if t.Failed() {
				t.Logf("%s:\n%s", m.id, process.Tail(m.command.Log))
			}
		})
	}
	return all
}

func (m *member) start() {
	m.t.Helper()
	var err error
	if m.running, err = process.Start(m.command); err != nil {
		m.t.Fatal(err)
	}
}

func (m *member) awaitReady() {
	m.t.Helper()
	poll.Until(m.t, m.id+" is ready", func() error { return m.client.CheckReady(m.t.Context()) })
}

func (m *member) stop() {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), nodetest.Timeout)
	defer cancel()
	if err := m.running.Stop(ctx); err != nil {
		m.t.Errorf("%s: %v", m.id, err)
	}
	m.running = nil
}

// TestOneCertificate kills the leader while the CA validates through an arbitrary node. The next leader must
// obtain the certificate, all nodes must present it, and restarts must not order another.
func TestOneCertificate(t *testing.T) {
	t.Parallel()
	a := authority.Start(t, 90*24*time.Hour)
	all := members(t, a, 3)
	var listen []string
	for _, m := range all {
		m.start()
		listen = append(listen, m.listen)
	}
	for _, m := range all {
		m.awaitReady()
	}
	poll.Until(t, "all nodes are members", func() error {
		status, err := all[0].client.Cluster(t.Context())
		return poll.That(err == nil && len(status.Members) == 3, err, status)
	})
	a.TLS.To(listen...)
	var kill sync.Once
	killed := make(chan *member, 1)
	a.TLS.Before(func() {
		kill.Do(func() {
			for end := time.Now().Add(nodetest.Timeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				status, err := all[0].client.Cluster(context.Background())
				for _, m := range all {
					if err == nil && m.id == status.Leader {
						m.running.Kill()
						killed <- m
						return
					}
				}
			}
			t.Error("no node leads")
			close(killed)
		})
	})
	deploy(t, all[0], "a.shop.test")
	leader := <-killed
	if leader == nil {
		t.FailNow()
	}
	began := time.Now()
	poll.Until(t, "the CA has issued a certificate", func() error { return poll.Above(a.Issued.Load(), 0) })
	issued := time.Now()
	awaitAll := func(host string) {
		t.Helper()
		for _, m := range all {
			poll.Until(t, m.id+" shows a certificate for "+host, func() error {
				if m == leader {
					return nil
				}
				_, err := shown(t.Context(), m.listen, host, a.Roots)
				return err
			})
		}
	}
	awaitAll("a.shop.test")
	t.Logf("issued %v after the leader was killed, shown by the others %v later", issued.Sub(began), time.Since(issued))
	leader.start()
	leader.awaitReady()
	leader = nil
	awaitAll("a.shop.test")

	for range 7 { // 21 restarts, three at a time
		for _, m := range all {
			m.stop()
		}
		for _, m := range all {
			m.start()
		}
		for _, m := range all {
			m.awaitReady()
		}
	}
	awaitAll("a.shop.test")
	deploy(t, all[0], "b.shop.test") // the node that orders this one has also checked the other host
	awaitAll("b.shop.test")
	if got := a.Issued.Load(); got != 2 {
		t.Errorf("%d certificates were issued for two hosts", got)
	}
}

// deploy makes a host live. A change may be rejected during a leader change.
func deploy(t *testing.T, m *member, host string) {
	t.Helper()
	var err error
	poll.Until(t, host+" is live", func() error {
		_, err = m.client.Deploy(t.Context(), []byte(documentOf(host)))
		return err
	})
}

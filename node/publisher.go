package node

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/node/ratelimit"
	"github.com/tollgate/tollgate/node/vault"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// publisher publishes the deployed APIs to the proxy and the rate limit service.
type publisher struct {
	store  *store.Store
	proxy  *proxy.Proxy
	limits *ratelimit.Service
	logger *slog.Logger
	vault  vault.Vault
	// published is the latest log index that the proxy's routes reflect.
	published store.Progress
	// served caches the published APIs by name, so that a deploy only parses the spec that changed.
	served map[string]proxy.Deployment
	// units holds the published APIs and products, for telling which amounts are in dollars.
	units *atomic.Pointer[currency.Index]
	// unreadable counts the APIs that are not served because this release cannot parse their specs.
	unreadable atomic.Int64
	// caughtUp is set once the node has reached the cluster's state. Until then, served may hold any old revision
	// from a snapshot or the log.
	caughtUp atomic.Bool

	mu sync.Mutex
	// withdrawn holds, by log index, the functions that release the requests which wait for that entry's routes.
	withdrawn map[uint64]func()
}

func newPublisher(s *store.Store, p *proxy.Proxy, limits *ratelimit.Service, v vault.Vault, units *atomic.Pointer[currency.Index], logger *slog.Logger) *publisher {
	d := &publisher{store: s, proxy: p, limits: limits, vault: v, units: units, logger: logger, served: map[string]proxy.Deployment{}, withdrawn: map[uint64]func(){}}
	s.OnWithdrawal(d.withdraw)
	return d
}

// withdraw holds the requests to some APIs until the routes reflect the given log index.
func (d *publisher) withdraw(index uint64, keys []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.withdrawn[index] = d.proxy.Withdraw(keys)
}

// release lets the requests continue that were waiting for the routes up to the given log index.
func (d *publisher) release(published uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for index, release := range d.withdrawn {
		if index <= published {
			release()
			delete(d.withdrawn, index)
		}
	}
}

// openPublisher starts the goroutines that publish each deploy and re-encrypt the secrets.
func (n *Node) openPublisher() (func(context.Context) error, error) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { n.publisher.run(ctx) })
	wg.Go(func() { n.keepSealed(ctx) })
	return func(ctx context.Context) error {
		cancel()
		wg.Wait()
		n.reseal(ctx) // the node may be restarted without the old key
		return nil
	}, nil
}

func (d *publisher) run(ctx context.Context) {
	for {
		d.publish()
		select {
		case <-ctx.Done():
			return
		case <-d.store.DeployedChanged():
		}
	}
}

// publish passes the deployed APIs to the proxy. Specs are validated on import, but possibly by a different
// release, so parsing can still fail here. In that case the previous revision keeps serving, unless the node
// only came across it while catching up.
func (d *publisher) publish() {
	index := d.store.Applied() // read first, so that the published state is at least this recent
	live, secrets := d.store.DeployedWithSecrets()
	served := make(map[string]proxy.Deployment, len(live))
	set := make([]proxy.Deployment, 0, len(live))
	var limits, published []*config.API
	var unreadable int64
	for _, e := range live {
		dep, had := d.served[e.Key]
		if !had || dep.Serial != e.Deployed.Serial {
			doc, err := parseStored(&e.Deployed)
			switch {
			case err == nil:
				dep = proxy.Deployment{API: doc.API, Serial: e.Deployed.Serial}
			case had && d.caughtUp.Load():
				d.logger.Error("this release cannot read the deployed revision; still serving the previous one", "domain", e.Key, "revision", e.Deployed.Number, "error", err)
			default:
				d.logger.Error("this release cannot read the deployed revision; the API is not being served", "domain", e.Key, "revision", e.Deployed.Number, "error", err)
				unreadable++
				continue
			}
		}
		dep.Secrets = d.vault.Values(dep.API, secrets)
		served[e.Key] = dep
		if dep.API.Limits != nil {
			limits = append(limits, dep.API)
		} else {
			set, published = append(set, dep), append(published, dep.API)
		}
	}
	d.units.Store(new(currency.Index).With(published, nil))
	if err := d.proxy.Publish(set); err != nil {
		d.logger.Error("cannot serve the deployed revision; still serving the previous one", "error", err)
	}
	d.release(index)
	d.limits.Publish(limits)
	d.served = served
	d.unreadable.Store(unreadable)
	d.published.Reach(index)
}

// problem returns the reason this node should receive no traffic, if any. A node that cannot serve an API would
// respond with HTTP 404 (error 40400) while other nodes serve it normally. The reason names no API, because /readyz
// needs no token.
func (d *publisher) problem() string {
	if n := d.unreadable.Load(); n > 0 {
		return fmt.Sprintf("this release cannot read the live documents of %d of the APIs: see the log for details, and run the same release as the other nodes", n)
	}
	return ""
}

// parseStored parses a stored revision's spec.
func parseStored(r *catalog.Revision) (*reader.Document, error) {
	stored, err := r.JSON()
	if err != nil {
		return nil, err
	}
	return formats.Parse(stored, reader.Options{})
}

// await waits until the proxy serves every deploy up to index.
func (d *publisher) await(ctx context.Context, index uint64) error {
	if err := d.store.WaitApplied(ctx, index); err != nil {
		return err
	}
	// Nothing was deployed after DeployedIndex, so d.published may never advance beyond that index.
	return d.published.Wait(ctx, min(index, d.store.DeployedIndex()))
}

// awaitRoutes implements proxy.Config.AwaitRoutes.
func (n *Node) awaitRoutes(timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	applied := n.store.Applied() // this waits for a deploy that the ledger already knows of
	return n.publisher.published.Wait(ctx, min(applied, n.store.DeployedIndex())) == nil
}

// importOptions extends ParseOptions with two checks: a backend must not be an admin port or cluster port of
// any member, and each public host must be able to get a certificate.
func (n *Node) importOptions() reader.Options {
	opts := ParseOptions()
	opts.Target, opts.PublicHost = n.checkTarget, n.checkPublicHost
	return opts
}

// checkTarget rejects a backend URL that points to a member's admin or cluster port, because that would expose
// the port to the gateway's clients. It does not resolve host names, but it recognizes localhost and this
// machine's name.
func (n *Node) checkTarget(u *url.URL) error {
	port := u.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[strings.ToLower(u.Scheme)]
	}
	target := net.JoinHostPort(u.Hostname(), port)
	self := n.Self()
	for _, own := range []struct{ what, addr string }{
		{"admin", n.AdminAddr()}, {"admin", self.AdminAddress},
		{"cluster", n.ClusterAddr()}, {"cluster", self.ClusterAddress},
	} {
		if sameAddress(target, own.addr) || listensAt(own.addr, target) {
			return fmt.Errorf("is this node's %s address, which clients must not reach: use the backend's URL", own.what)
		}
	}
	for id, m := range n.store.Members() {
		if sameAddress(target, m.AdminAddress) {
			return fmt.Errorf("is the admin address of member %s, which clients must not reach: use the backend's URL", id)
		}
	}
	for _, s := range n.store.Servers().List {
		if sameAddress(target, s.Address) {
			return fmt.Errorf("is the cluster address of member %s, which clients must not reach: use the backend's URL", s.ID)
		}
	}
	return nil
}

// sameAddress reports whether two host:port addresses are equal after normalization.
func sameAddress(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	if errA != nil || errB != nil || portA != portB {
		return false
	}
	return normalizeHost(hostA) == normalizeHost(hostB)
}

// normalizeHost normalizes a host name or IP address.
func normalizeHost(host string) string {
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().WithZone("").String()
	}
	return host
}

// listensAt reports whether dialing target would reach a local socket that listens on addr.
func listensAt(addr, target string) bool {
	_, port, err := net.SplitHostPort(addr)
	host, targetPort, targetErr := net.SplitHostPort(target)
	if err != nil || targetErr != nil || port != targetPort {
		return false
	}
	ip, err := netip.ParseAddr(host)
	// Dialing 0.0.0.0 or [::] connects to the local machine.
	if normalizeHost(host) == "localhost" || err == nil && ip.Unmap().IsUnspecified() {
		return loopback(addr) || unspecified(addr)
	}
	if !unspecified(addr) {
		return false
	}
	if err == nil {
		return ip.Unmap().IsLoopback() || isLocalAddress(ip.Unmap())
	}
	name, err := os.Hostname()
	return err == nil && strings.EqualFold(name, host)
}

// isLocalAddress reports whether ip is assigned to a local interface.
func isLocalAddress(ip netip.Addr) bool {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Unmap() == ip {
			return true
		}
	}
	return false
}

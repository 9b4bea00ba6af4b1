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
	store      *store.Store
	proxy      *proxy.Proxy
	rateLimits *ratelimit.Service
	logger     *slog.Logger
	vault      vault.Vault
	// published is the latest log index that the proxy's routes reflect.
	published store.Progress
	// served caches the published APIs by name, so that a deploy only parses the spec that changed.
	served map[string]proxy.Deployment
	// units holds the published APIs and products, for telling which amounts are in dollars.
	units *atomic.Pointer[currency.Index]
	// unreadable counts the APIs that are not served because this release cannot parse their specs.
	unreadable atomic.Int64
	// catchUp is set once the node has reached the cluster's state. Until then, served may hold any old revision
	// from a snapshot or the log.
	caughtUp atomic.Bool

	mu sync.Mutex
	// withdrawn holds, by log index, the functions that release the requests which wait for that entry's routes.
	withdrawn map[uint64]func()
}

func newPublisher(
	s *store.Store,
	dataPlane *proxy.Proxy,
	limits *ratelimit.Service,
	v vault.Vault,
	units *atomic.Pointer[currency.Index],
	logger *slog.Logger,
) *publisher {
	p := &publisher{
		store:      s,
		proxy:      dataPlane,
		rateLimits: limits,
		vault:      v,
		units:      units,
		logger:     logger,
		served:     map[string]proxy.Deployment{},
		withdrawn:  map[uint64]func(){},
	}
	s.OnWithdrawal(p.withdraw)
	return p
}

// withdraw holds the requests to some APIs until the routes reflect the given log index.
func (p *publisher) withdraw(index uint64, keys []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.withdrawn[index] = p.proxy.Withdraw(keys)
}

// release lets the requests continue that were waiting for the routes up to the given log index.
func (p *publisher) release(published uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for index, release := range p.withdrawn {
		if index <= published {
			release()
			delete(p.withdrawn, index)
		}
	}
}

// openPublisher starts the goroutines that publish each deploy and re-encrypt the secrets.
func (n *Node) openPublisher() (stopFunc, error) {
	stop := runInBackground(n.publisher.run, n.keepSealed)
	return func(ctx context.Context) error {
		err := stop(ctx)
		n.reseal(ctx) // the node may be restarted without the old key
		return err
	}, nil
}

func (p *publisher) run(ctx context.Context) {
	for {
		p.publish()
		select {
		case <-ctx.Done():
			return
		case <-p.store.DeployedChanged():
		}
	}
}

// publish passes the deployed APIs to the proxy. Specs are validated on import, but possibly by a different
// release, so parsing can still fail here. In that case the previous revision keeps serving, unless the node
// only came across it while catching up.
func (p *publisher) publish() {
	index := p.store.Applied() // read first, so that the published state is at least this recent
	live, secrets := p.store.DeployedWithSecrets()

	served := make(map[string]proxy.Deployment, len(live))
	deployments := make([]proxy.Deployment, 0, len(live))
	var limits, published []*config.API
	var unreadable int64
	for _, entry := range live {
		dep, wasServed := p.served[entry.Key]
		if !wasServed || dep.Serial != entry.Deployed.Serial {
			doc, err := parseStored(&entry.Deployed)
			switch {
			case err == nil:
				dep = proxy.Deployment{API: doc.API, Serial: entry.Deployed.Serial}
			case wasServed && p.caughtUp.Load():
				p.logger.Error("this release cannot read the deployed revision; still serving the previous one",
					"domain", entry.Key, "revision", entry.Deployed.Number, "error", err)
			default:
				p.logger.Error("this release cannot read the deployed revision; the API is not being served",
					"domain", entry.Key, "revision", entry.Deployed.Number, "error", err)
				unreadable++
				continue
			}
		}

		dep.Secrets = p.vault.Values(dep.API, secrets)
		served[entry.Key] = dep
		if dep.API.Limits != nil {
			limits = append(limits, dep.API)
		} else {
			deployments = append(deployments, dep)
			published = append(published, dep.API)
		}
	}

	p.units.Store(new(currency.Index).With(published, nil))
	if err := p.proxy.Publish(deployments); err != nil {
		p.logger.Error("cannot serve the deployed revision; still serving the previous one", "error", err)
	}
	p.release(index)
	p.rateLimits.Publish(limits)

	p.served = served
	p.unreadable.Store(unreadable)
	p.published.Reach(index)
}

// problem returns the reason this node should receive no traffic, if any. A node that cannot serve an API would
// respond with HTTP 404 (error 40400) while other nodes serve it normally. The reason names no API, because /readyz
// needs no token.
func (p *publisher) problem() string {
	if n := p.unreadable.Load(); n > 0 {
		return fmt.Sprintf("this release cannot read the live documents of %d of the APIs: see the log for details, and run the same release as the other nodes",
			n)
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
func (p *publisher) await(ctx context.Context, index uint64) error {
	if err := p.store.WaitApplied(ctx, index); err != nil {
		return err
	}
	// Nothing was deployed after DeployedIndex, so p.published may never advance beyond that index.
	return p.published.Wait(ctx, min(index, p.store.DeployedIndex()))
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
	opts.Target = n.checkTarget
	opts.PublicHost = n.checkPublicHost
	return opts
}

// checkTarget rejects a backend URL that points to a member's admin or cluster port, because that would expose
// the port to the gateway's clients. It does not resolve host names, but it recognizes localhost and this
// machine's name.
func (n *Node) checkTarget(u *url.URL) error {
	port := u.Port()
	if port == "" {
		switch strings.ToLower(u.Scheme) {
		case "http":
			port = "80"
		case "https":
			port = "443"
		}
	}
	target := net.JoinHostPort(u.Hostname(), port)

	self := n.Self()
	private := []struct{ name, addr string }{
		{"admin", n.AdminAddr()}, {"admin", self.AdminAddress},
		{"cluster", n.ClusterAddr()}, {"cluster", self.ClusterAddress},
	}
	for _, p := range private {
		if sameAddress(target, p.addr) || listensAt(p.addr, target) {
			return fmt.Errorf("is this node's %s address, which clients must not reach: use the backend's URL", p.name)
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
	isIP := err == nil
	isWildcard := isIP && ip.Unmap().IsUnspecified() // dialing 0.0.0.0 or [::] connects to the local machine
	if normalizeHost(host) == "localhost" || isWildcard {
		return isLoopback(addr) || isUnspecified(addr)
	}

	if !isUnspecified(addr) {
		return false
	}
	if isIP {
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

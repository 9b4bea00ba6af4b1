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

	"github.com/tollgate/tollgate/node/ratelimit"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

// domains gives the live documents to the proxy and to the rate limit service.
type domains struct {
	store  *store.Store
	proxy  *proxy.Proxy
	limits *ratelimit.Service
	logger *slog.Logger
	// published is the index up to which the proxy serves the log.
	published store.Progress
	// served has the documents of the last call of Publish, by key. A deploy then parses only one
	// document.
	served map[string]proxy.Deployment
	// unreadable has the names of domains that are not served, because this release cannot read
	// their live documents.
	unreadable atomic.Pointer[string]
}

func newDomains(s *store.Store, p *proxy.Proxy, limits *ratelimit.Service, logger *slog.Logger) *domains {
	return &domains{store: s, proxy: p, limits: limits, logger: logger, served: map[string]proxy.Deployment{}}
}

// openDomains starts to give the live documents to the proxy.
func (n *Node) openDomains() (func(context.Context) error, error) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { n.domains.run(ctx) })
	return func(context.Context) error {
		cancel()
		wg.Wait()
		return nil
	}, nil
}

func (d *domains) run(ctx context.Context) {
	for {
		d.publish()
		select {
		case <-ctx.Done():
			return
		case <-d.store.DeployedChanged():
		}
	}
}

// publish gives the live documents to the proxy. If this release cannot read a document, the proxy
// keeps the one before. This can happen although documents are checked at the import, because
// another release may have checked them.
func (d *domains) publish() {
	index := d.store.Applied() // read first: the proxy then serves at least this index
	live := d.store.Deployed()
	served := make(map[string]proxy.Deployment, len(live))
	set := make([]proxy.Deployment, 0, len(live))
	var limits []*catalog.Domain
	var unreadable []string
	for _, e := range live {
		dep, had := d.served[e.Key]
		if !had || dep.Serial != e.Deployed.Serial {
			doc, err := parseStored(&e.Deployed)
			switch {
			case err == nil:
				dep = proxy.Deployment{Domain: doc.Domain, Serial: e.Deployed.Serial}
			case had:
				d.logger.Error("this release cannot read what was deployed; the revision before it goes on", "domain", e.Key, "revision", e.Deployed.Number, "error", err)
			default:
				d.logger.Error("this release cannot read what is deployed; the domain is not served", "domain", e.Key, "revision", e.Deployed.Number, "error", err)
				unreadable = append(unreadable, e.Key)
				continue
			}
		}
		served[e.Key] = dep
		if dep.Domain.Limits != nil {
			limits = append(limits, dep.Domain)
		} else {
			set = append(set, dep)
		}
	}
	if err := d.proxy.Publish(set); err != nil {
		d.logger.Error("a deployed domain cannot be served; its last revision goes on", "error", err)
	}
	d.limits.Publish(limits)
	d.served = served
	names := strings.Join(unreadable, ", ")
	d.unreadable.Store(&names)
	d.published.Reach(index)
}

// problem returns why this node must get no requests. If it does not serve a domain, its clients
// get 40400, while other nodes serve the domain.
func (d *domains) problem() string {
	if names := d.unreadable.Load(); names != nil && *names != "" {
		return "this release cannot read the live documents of " + *names + ": the log says why; run the release that the other nodes run"
	}
	return ""
}

// parseStored parses the document of a revision.
func parseStored(r *catalog.Revision) (*catalog.Document, error) {
	stored, err := r.JSON()
	if err != nil {
		return nil, err
	}
	return catalog.Parse(stored, catalog.ParseOptions{})
}

// await waits until the proxy serves everything that was deployed up to index.
func (d *domains) await(ctx context.Context, index uint64) error {
	if err := d.store.WaitApplied(ctx, index); err != nil {
		return err
	}
	// After DeployedIndex, no document has changed, so published may stay there.
	return d.published.Wait(ctx, min(index, d.store.DeployedIndex()))
}

// importOptions returns ParseOptions with two more checks. Backends must not be admin or cluster
// ports of this cluster, and hosts of public URLs must be able to get a certificate.
func (n *Node) importOptions() catalog.ParseOptions {
	opts := ParseOptions()
	opts.Target, opts.PublicHost = n.checkTarget, n.checkPublicHost
	return opts
}

// checkTarget refuses the URL of a backend if it leads to an admin port or a cluster port.
// Otherwise, clients of the gateway could call these ports. checkTarget knows the addresses of all
// members. Of host names, it recognizes localhost and the name of this machine.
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
			return fmt.Errorf("is the %s address of this node, which is not for clients: name the backend", own.what)
		}
	}
	for id, m := range n.store.Members() {
		if sameAddress(target, m.AdminAddress) {
			return fmt.Errorf("is the admin address of the member %s, which is not for clients: name the backend", id)
		}
	}
	for _, s := range n.store.Servers().List {
		if sameAddress(target, s.Address) {
			return fmt.Errorf("is the cluster address of the member %s, which is not for clients: name the backend", s.ID)
		}
	}
	return nil
}

// sameAddress reports whether two HOST:PORT are the same, also in different spellings.
func sameAddress(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	if errA != nil || errB != nil || portA != portB {
		return false
	}
	return plainHost(hostA) == plainHost(hostB)
}

// plainHost returns a host in a single spelling.
func plainHost(host string) string {
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().WithZone("").String()
	}
	return host
}

// listensAt reports whether target reaches a socket of this machine that listens on addr.
func listensAt(addr, target string) bool {
	_, port, err := net.SplitHostPort(addr)
	host, targetPort, targetErr := net.SplitHostPort(target)
	if err != nil || targetErr != nil || port != targetPort {
		return false
	}
	ip, err := netip.ParseAddr(host)
	// A connection to 0.0.0.0 or [::] reaches this machine.
	if plainHost(host) == "localhost" || err == nil && ip.Unmap().IsUnspecified() {
		return loopback(addr) || unspecified(addr)
	}
	if !unspecified(addr) {
		return false
	}
	if err == nil {
		return ip.Unmap().IsLoopback() || ofThisMachine(ip.Unmap())
	}
	name, err := os.Hostname()
	return err == nil && strings.EqualFold(name, host)
}

// ofThisMachine reports whether the address belongs to this machine.
func ofThisMachine(ip netip.Addr) bool {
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

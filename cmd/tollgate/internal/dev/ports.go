package dev

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"

	"github.com/tollgate/tollgate/cluster"
)

// The ports of the first node are those that `tollgate node` has by default. The others
// lie as far from the port for clients as these do.
const (
	defaultPort = 8001
	toAdmin     = 1000  // 9001
	toCluster   = -1000 // 7001
	toBackend   = 99    // 8100
	// nextPorts is the step to other ports where these are taken, attempts how many steps
	// are tried.
	nextPorts = 10
	attempts  = 50
)

// ports are the listeners of a run, open from the beginning: nobody else can take a port
// between the look for a free one and its use. A node gets its own through Listen.
type ports struct {
	cluster.TCP
	first   int    // port for clients of the first node
	moved   string // the address that was taken, where the ports are not the default ones
	nodes   []addresses
	backend net.Listener

	open map[string]net.Listener
}

// addresses are those of a node.
type addresses struct{ listen, admin, cluster string }

// reserve opens the ports of so many nodes. port is that of the first node for clients, or
// 0 for the default or the next that is free.
func reserve(port, nodes int, public, demo bool) (*ports, error) {
	if port != 0 {
		p := &ports{first: port}
		return p, p.openAll(nodes, public, demo, true)
	}
	moved := ""
	for i := range attempts {
		p := &ports{first: defaultPort + i*nextPorts, moved: moved}
		err := p.openAll(nodes, public, demo, false)
		var taken *takenError
		if !errors.As(err, &taken) {
			return p, err
		}
		if moved == "" {
			moved = taken.address
		}
	}
	return nil, fmt.Errorf("the ports from %d to %d are taken: --port names another one", defaultPort, defaultPort+attempts*nextPorts)
}

// takenError says that another program listens at an address.
type takenError struct{ address string }

func (e *takenError) Error() string {
	return e.address + " is taken by another program: --port names another port"
}

// openAll opens the ports, or none. With anyOther, only the ports for clients must be the
// expected ones.
func (p *ports) openAll(nodes int, public, demo, anyOther bool) (err error) {
	p.open = map[string]net.Listener{}
	defer func() {
		if err != nil {
			p.release()
		}
	}()
	host := "127.0.0.1"
	if public {
		host = "0.0.0.0"
	}
	for i := range nodes {
		var a addresses
		if a.listen, err = p.listen(host, p.first+i, false); err != nil {
			return err
		}
		if a.admin, err = p.listen("127.0.0.1", p.first+i+toAdmin, anyOther); err != nil {
			return err
		}
		if a.cluster, err = p.listen("127.0.0.1", p.first+i+toCluster, anyOther); err != nil {
			return err
		}
		p.nodes = append(p.nodes, a)
	}
	port := 0 // the backend of an API may have any
	if demo {
		port = p.first + toBackend
	}
	address, err := p.listen("127.0.0.1", port, true)
	if err != nil {
		return err
	}
	p.backend, err = p.Listen(address)
	return err
}

// listen opens a port and returns its address. With orAny, a port that cannot be had is
// replaced by any free one.
func (p *ports) listen(host string, port int, orAny bool) (string, error) {
	address := net.JoinHostPort(host, strconv.Itoa(port))
	ln, err := p.TCP.Listen(address)
	if err != nil && orAny {
		ln, err = p.TCP.Listen(net.JoinHostPort(host, "0"))
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		return "", &takenError{address}
	}
	if err != nil {
		return "", fmt.Errorf("--port: cannot listen at %s: %w", address, err)
	}
	_, number, _ := net.SplitHostPort(ln.Addr().String()) // of a listener
	address = net.JoinHostPort(host, number)
	p.open[address] = ln
	return address, nil
}

// Listen gives a port away that is open already (cluster.Network).
func (p *ports) Listen(address string) (net.Listener, error) {
	ln, ok := p.open[address]
	if !ok {
		return p.TCP.Listen(address)
	}
	delete(p.open, address)
	return ln, nil
}

// release closes the ports that nobody has taken.
func (p *ports) release() {
	for _, ln := range p.open {
		ln.Close()
	}
	clear(p.open)
}

// backendURL is where the backend of the demo API is.
func (p *ports) backendURL() string { return "http://" + p.backend.Addr().String() }

// url is where clients on this machine call a node.
func (a addresses) url() string {
	_, port, _ := net.SplitHostPort(a.listen) // it has been listened at
	return "http://127.0.0.1:" + port
}

// Package peers benchmarks other installed gateways for comparison with Tollgate. It measures plain proxying,
// and a quota shared across several instances.
package peers

import (
	"context"
	"debug/buildinfo"
	"embed"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"text/template"
	"time"

	"github.com/tollgate/tollgate/node/nodetest/process"
)

// Peer is another system, measured in one role.
type Peer struct {
	// Name appears as System in the peer's results.
	Name string
	// Duty is the role that is measured.
	Duty Duty
	// Programs lists the required executables. The first is the peer itself, and determines its version.
	Programs []Program
	// Notes are caveats to show with the results.
	Notes []string
	// start launches the peer's processes and fills in l.running.
	start func(l *launch) error
}

// Duty is the role in which a peer is measured.
type Duty uint8

// The supported roles.
const (
	// Proxy forwards every request to the backend.
	Proxy Duty = iota
	// HTTPQuota responds with 200 or 429 according to a quota shared across instances. The request path selects
	// the quota.
	HTTPQuota
	// RatelimitQuota enforces a shared quota through Envoy's gRPC rate limit API.
	RatelimitQuota
)

// quotaInstances is how many peer instances share a quota. It matches the size of our cluster.
const quotaInstances = 3

// farLimit is an hourly quota that no load can exhaust, but that still fits in the peers' counters.
const farLimit = 2_000_000_000

// Peers lists all supported peers in the order they run.
var Peers = []Peer{
	{
		Name: "nginx", Duty: Proxy, Programs: []Program{nginx}, start: startNginx,
		Notes: []string{"no shared quota: limit_req counts in one instance"},
	},
	{Name: "haproxy", Duty: Proxy, Programs: []Program{haproxy}, start: startHAProxy},
	{
		Name: "caddy", Duty: Proxy, Programs: []Program{caddy}, start: startCaddy,
		Notes: []string{"no quota in the standard modules"},
	},
	{
		Name: "ratelimit+redis", Duty: RatelimitQuota, Programs: []Program{ratelimit, redisServer}, start: startRatelimit,
		Notes: []string{
			"serves gRPC rather than HTTP, and the gRPC load generator uses more of the shared cores",
			"one Redis without a replica: a crash loses the counts since the last snapshot",
		},
	},
	{
		Name: "haproxy", Duty: HTTPQuota, Programs: []Program{haproxy}, start: startHAProxyQuota,
		Notes: []string{"instances replicate a stick table asynchronously, so the quota is inexact by design"},
	},
}

// proxyConfig is the template data for a proxy's config file.
type proxyConfig struct {
	Listen, Origin string
	Dir            string
	Threads        int
	HTTP2          bool
	Cert           string
}

func startNginx(l *launch) error {
	return l.startProxy(nginx, "nginx.conf", func(config string) process.Command {
		// Use SIGTERM, because nginx workers outlive a master that gets SIGKILL.
		return process.Command{Args: []string{"-p", l.Dir, "-e", "stderr", "-c", config}, Orphaned: syscall.SIGTERM}
	})
}

func startHAProxy(l *launch) error {
	return l.startProxy(haproxy, "haproxy.cfg", func(config string) process.Command {
		return process.Command{Args: []string{"-db", "-f", config}}
	})
}

func startCaddy(l *launch) error {
	return l.startProxy(caddy, "Caddyfile", func(config string) process.Command {
		return process.Command{
			Args: []string{"run", "--config", config, "--adapter", "caddyfile"},
			Env:  []string{"HOME=" + l.Dir, "XDG_DATA_HOME=" + l.Dir, "XDG_CONFIG_HOME=" + l.Dir},
		}
	})
}

// startProxy starts one proxy instance from the named config template.
func (l *launch) startProxy(program Program, name string, command func(config string) process.Command) error {
	listen, err := process.FreeAddress()
	if err != nil {
		return err
	}
	config, err := l.config(name, name+".tmpl", proxyConfig{
		Listen:  listen,
		Origin:  l.Origin,
		Dir:     l.Dir,
		Threads: threads,
		HTTP2:   l.HTTP2,
		Cert:    l.Cert,
	})
	if err != nil {
		return err
	}

	p, err := l.run(program, program.Name, command(config))
	if err != nil {
		return err
	}
	l.running.Addresses = []string{listen}

	if l.HTTP2 || l.Cert != "" {
		return p.AwaitListening(l.ctx, startTimeout, listen)
	}
	return p.AwaitOK(l.ctx, startTimeout, "http://"+listen+proxyPath)
}

// The paths that select HAProxy's two quotas.
const (
	endPath = "/end"
	farPath = "/far"
)

// gate is an HAProxy instance's entry in the peers section.
type gate struct{ Name, Address string }

// quotaConfig is the template data for one HAProxy instance.
type quotaConfig struct {
	Listen, Control    string
	Gates              []gate
	Threads            int
	EndPath, FarPath   string
	EndLimit, FarLimit uint64
}

// startHAProxyQuota starts instances that share a stick table. It waits until they are all connected, because
// until then each would count separately.
func startHAProxyQuota(l *launch) error {
	free, err := addresses(3 * l.Instances)
	if err != nil {
		return err
	}
	listen := free[:l.Instances]
	control := free[l.Instances : 2*l.Instances]
	peers := free[2*l.Instances:]

	gates := make([]gate, l.Instances)
	for i := range gates {
		gates[i] = gate{Name: fmt.Sprintf("gate%d", i+1), Address: peers[i]}
	}

	for i := range gates {
		config, err := l.config(gates[i].Name+".cfg", "haproxy-quota.cfg.tmpl", quotaConfig{
			Listen: listen[i], Control: control[i], Gates: gates, Threads: threads,
			EndPath: endPath, FarPath: farPath, EndLimit: l.Limit, FarLimit: farLimit,
		})
		if err != nil {
			return err
		}
		command := process.Command{Args: []string{"-db", "-L", gates[i].Name, "-f", config}}
		if _, err := l.run(haproxy, gates[i].Name, command); err != nil {
			return err
		}
	}

	for i, p := range l.running.processes {
		if err := p.AwaitListening(l.ctx, startTimeout, listen[i]); err != nil {
			return err
		}
		err := p.Await(l.ctx, startTimeout, gates[i].Name+" is connected to its peers", func(ctx context.Context) error {
			return connected(ctx, control[i], l.Instances-1)
		})
		if err != nil {
			return err
		}
	}

	l.running.Addresses = listen
	return nil
}

// connected returns nil if an instance has a session with each of the others.
func connected(ctx context.Context, control string, others int) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", control)
	if err != nil {
		return err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(deadline) // the read reports any failure
	}

	if _, err := io.WriteString(conn, "show peers\n"); err != nil {
		return err
	}
	response, err := io.ReadAll(conn)
	if err != nil {
		return err
	}

	if n := strings.Count(string(response), "last_status=ESTA"); n < others {
		return fmt.Errorf("it has %d sessions of %d: %w", n, others, errors.New(strings.TrimSpace(string(response))))
	}
	return nil
}

const (
	// startTimeout is how long each process gets to become ready.
	startTimeout = time.Minute
	// stopTimeout is how long all processes together get to stop gracefully.
	stopTimeout = time.Minute
	// threads is the thread count for proxies. The benchmark targets a two-core machine.
	threads = 2
)

//go:embed config
var configs embed.FS

var templates = template.Must(template.New("").Option("missingkey=error").ParseFS(configs, "config/*.tmpl"))

// Running is a peer that is ready for requests.
type Running struct {
	// Addresses holds each instance's host:port.
	Addresses []string
	// Version lists the versions of the peer and its dependencies.
	Version   string
	processes []*process.Process
}

// CPU returns the CPU seconds used so far by the peer and its dependencies, such as Redis. See process.CPU.
func (r *Running) CPU() (float64, error) { return process.CPU(r.processes...) }

// Stop stops the processes in reverse start order and waits for them to exit. The error reports any that had
// already exited or did not stop gracefully.
func (r *Running) Stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	var errs []error
	for _, p := range slices.Backward(r.processes) {
		errs = append(errs, p.Stop(ctx))
	}
	r.processes = nil
	return errors.Join(errs...)
}

// dead returns an error if any process has exited unexpectedly.
func (r *Running) dead() error {
	var errs []error
	for _, p := range r.processes {
		errs = append(errs, p.Err())
	}
	return errors.Join(errs...)
}

// Site describes the environment in which to start a peer.
type Site struct {
	// Directories is the search path for executables. See the Directories function.
	Directories []string
	// Dir holds the peer's files, and is created if necessary.
	Dir string
	// Origin is the host:port of the backend that a proxy forwards to.
	Origin string
	// HTTP2 makes a proxy accept only HTTP/2 from clients.
	HTTP2 bool
	// Cert enables TLS. It names a PEM file that contains a certificate and its key.
	Cert string
	// Instances is the number of instances that share a quota, at least 1. A proxy always has one instance.
	Instances int
	// Limit is the hourly quota that a load exhausts, at least 1. The second quota is always farLimit.
	Limit uint64
}

// launch holds the state of a peer that is starting.
type launch struct {
	ctx context.Context
	Site
	paths   map[string]string // executable paths by program name
	running *Running
}

// MissingError reports that a program required by a peer is not installed.
type MissingError struct{ err error }

func (e *MissingError) Error() string { return e.err.Error() }

// Unwrap returns the underlying error.
func (e *MissingError) Unwrap() error { return e.err }

// Start starts the peer and waits until it is ready. It returns a *MissingError if a required program is not
// installed. On any error, no process is left running.
func (p *Peer) Start(ctx context.Context, site Site) (*Running, error) {
	l := &launch{ctx: ctx, Site: site, paths: map[string]string{}, running: &Running{}}
	var versions []string
	for i, program := range p.Programs {
		path, err := program.find(site.Directories)
		if err != nil {
			return nil, &MissingError{err}
		}
		l.paths[program.Name] = path

		version, err := program.version(ctx, path)
		if err != nil {
			return nil, err
		}
		if i > 0 {
			version = program.Name + " " + version
		}
		versions = append(versions, version)
	}
	l.running.Version = strings.Join(versions, ", ")

	if err := os.MkdirAll(site.Dir, 0o755); err != nil {
		return nil, err
	}
	if err := p.start(l); err != nil {
		// The startup error matters more than any shutdown error.
		_ = l.running.Stop()
		return nil, err
	}
	return l.running, nil
}

// config renders the named template to file and returns its path.
func (l *launch) config(file, name string, data any) (string, error) {
	path := filepath.Join(l.Dir, file)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}

	f, err := os.Create(path)
	if err != nil {
		return "", err
	}
	err = templates.ExecuteTemplate(f, name, data)
	if err := errors.Join(err, f.Close()); err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return path, nil
}

// run starts a process in the peer's directory, logging to name.log.
func (l *launch) run(program Program, name string, c process.Command) (*process.Process, error) {
	c.Name = name
	c.Path = l.paths[program.Name]
	c.Dir = l.Dir
	c.Log = filepath.Join(l.Dir, name+".log")
	p, err := process.Start(c)
	if err != nil {
		return nil, err
	}
	l.running.processes = append(l.running.processes, p)
	return p, nil
}

// addresses returns n free addresses.
func addresses(n int) ([]string, error) {
	list := make([]string, n)
	for i := range list {
		var err error
		list[i], err = process.FreeAddress()
		if err != nil {
			return nil, err
		}
	}
	return list, nil
}

// DirectoryVariable names the environment variable that sets the first directory to search for peers. If it is
// unset, the search starts with bin/peers, where `make bench-peers` installs them. It continues with the peers
// directory next to this executable.
const DirectoryVariable = "TOLLGATE_BENCH_PEERS"

// versionTimeout limits how long a program may take to print its version.
const versionTimeout = 10 * time.Second

// Program is an executable file that a peer needs.
type Program struct {
	// Name is the executable's file name.
	Name string
	// version returns the version of the program at path.
	version func(ctx context.Context, path string) (string, error)
}

// The programs that peers use.
var (
	nginx       = Program{"nginx", printed("-v")}
	haproxy     = Program{"haproxy", printed("-v")}
	caddy       = Program{"caddy", built("github.com/caddyserver/caddy/v2")}
	redisServer = Program{"redis-server", printed("--version")}
	ratelimit   = Program{"ratelimit", built("github.com/envoyproxy/ratelimit")}
)

// Directories returns the search path for programs. It starts with the directories that `make bench-peers`
// fills, followed by PATH and then the sbin directories, which PATH often omits.
func Directories() []string {
	var directories []string
	if configured := os.Getenv(DirectoryVariable); configured != "" {
		directories = append(directories, configured)
	} else {
		directories = append(directories, filepath.Join("bin", "peers"))
		if self, err := os.Executable(); err == nil {
			directories = append(directories, filepath.Join(filepath.Dir(self), "peers"))
		}
	}
	directories = append(directories, filepath.SplitList(os.Getenv("PATH"))...)
	return append(directories, "/usr/local/sbin", "/usr/sbin", "/sbin")
}

// find returns the program's path in the first directory that contains it. The error explains how to install
// it.
func (p Program) find(directories []string) (path string, err error) {
	for _, directory := range directories {
		if directory == "" { // an empty PATH entry means the working directory
			continue
		}
		path, err := filepath.Abs(filepath.Join(directory, p.Name))
		if err != nil {
			continue
		}
		if path, err := exec.LookPath(path); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not installed: it is not in %s, nor on the PATH; run make bench-peers",
		p.Name, directories[0])
}

// number matches a version anywhere in a line.
var number = regexp.MustCompile(`[0-9]+(\.[0-9]+)+[-+~.0-9A-Za-z]*`)

// printed returns a function that gets a program's version by running it with flag.
func printed(flag string) func(context.Context, string) (string, error) {
	return func(ctx context.Context, path string) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, versionTimeout)
		defer cancel()
		out, err := exec.CommandContext(ctx, path, flag).CombinedOutput()
		if err != nil {
			return "", fmt.Errorf("%s %s: %w", path, flag, err)
		}
		line, _, _ := strings.Cut(string(out), "\n")
		if version := number.FindString(line); version != "" {
			return version, nil
		}
		return "", fmt.Errorf("%s %s printed no version: %q", path, flag, line)
	}
}

// built returns a function that reads the given module's version from a Go program's build info.
func built(module string) func(context.Context, string) (string, error) {
	return func(_ context.Context, path string) (string, error) {
		info, err := buildinfo.ReadFile(path)
		if err != nil {
			return "", fmt.Errorf("the version of %s: %w", path, err)
		}
		if info.Main.Path == module {
			return info.Main.Version, nil
		}
		return "", fmt.Errorf("%s was not built from %s, but from %s", path, module, info.Main.Path)
	}
}

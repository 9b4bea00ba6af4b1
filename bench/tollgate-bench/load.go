package main

import (
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/bench"
	"github.com/tollgate/tollgate/bench/rig"
	"github.com/tollgate/tollgate/cmd/cli"
)

// Defaults for `tollgate-bench load`.
const (
	defaultLoadDuration = 10 * time.Second
	defaultLoadTimeout  = 10 * time.Second
)

// loadFlags are the flags of `tollgate-bench load`.
type loadFlags struct {
	own            bench.Own
	headers        []string
	body, bodyFile string
	bodySize       int
	hmac, jwt      bool
	secret         cli.SecretKeyFlags
	json           bool
}

func (a *app) loadCommand() *cobra.Command {
	var f loadFlags
	cmd := &cobra.Command{
		Use:   "load URL [URL...]",
		Short: "Load-test a running gateway",
		Long: "Load-test a running gateway over plain HTTP. Give one URL per node. With --rate, requests are sent on a fixed\n" +
			"schedule and latency is measured from the scheduled time, which avoids coordinated omission. Without it, each\n" +
			"connection sends its next request as soon as it gets a response.\n\n" +
			"With --limit and --window, the command also checks the responses against one quota, which must start unused.\n" +
			"It reports requests that were admitted over the limit or after a rejection.",
		Example: "  tollgate-bench load --rate 2000 http://127.0.0.1:8001/shop/items/1 http://127.0.0.1:8002/shop/items/1\n" +
			"  tollgate-bench load --hmac --secret-key-file key --limit 1000 --window 1h http://127.0.0.1:8001/shop/items/1",
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := a.ownLoad(&f, args); err != nil {
				return err
			}
			v := readVersion()
			f.own.Commit, f.own.Command = rig.Revision(v.Version, v.Commit), commandLine(cmd)
			f.own.Progress, f.own.Terminal = a.Stderr, cli.IsTerminal(a.Stderr)
			run, err := f.own.Run(cmd.Context())
			if err != nil {
				return interrupted(cmd.Context(), err)
			}
			if err := a.printRun(run, f.json); err != nil {
				return err
			}
			return failure(run)
		},
	}
	flags := cmd.Flags()
	flags.Float64Var(&f.own.Rate, "rate", 0, "requests per second for an open loop; 0 runs a closed loop")
	flags.IntVar(&f.own.Connections, "connections", bench.DefaultConnections, "number of connections, each with at most one request in flight")
	flags.DurationVar(&f.own.Duration, "duration", defaultLoadDuration, "how long to measure")
	flags.DurationVar(&f.own.Warmup, "warmup", bench.DefaultWarmup, "how long to send load before measuring")
	flags.DurationVar(&f.own.Timeout, "timeout", defaultLoadTimeout, "how long to wait for a response")
	flags.StringVar(&f.own.Method, "method", "GET", "HTTP method")
	flags.StringArrayVarP(&f.headers, "header", "H", nil, "extra request header, as `'NAME: VALUE'`; can be repeated")
	flags.StringVar(&f.body, "body", "", "`TEXT` to send as the body")
	flags.StringVar(&f.bodyFile, "body-file", "", "`FILE` to send as the body")
	flags.IntVar(&f.bodySize, "body-size", 0, "send a body of this many `BYTES`")
	flags.BoolVar(&f.hmac, "hmac", false, "sign requests with the API's HMAC secret key")
	flags.BoolVar(&f.jwt, "jwt", false, "send a JWT signed with the API's secret key")
	f.secret.Add(cmd)
	flags.StringVar(&f.own.Issuer, "issuer", "", "the token's iss claim, if the API requires an issuer")
	flags.Uint64Var(&f.own.Limit, "limit", 0, "check the responses against a quota of this many `REQUESTS`")
	flags.DurationVar(&f.own.Window, "window", 0, "length of the quota's window")
	flags.BoolVar(&f.json, "json", false, "print JSON")
	return cmd
}

// ownLoad fills in f.own from the flags and arguments, and validates it before any request is sent.
func (a *app) ownLoad(f *loadFlags, args []string) (err error) {
	f.own.Nodes = nil
	for _, arg := range args {
		node, err := ownNode(f.own.Method, arg)
		if err != nil {
			return err
		}
		f.own.Nodes = append(f.own.Nodes, node)
	}
	if f.own.Header, err = readHeaders(f.headers); err != nil {
		return err
	}
	if f.own.Body, err = f.readBody(); err != nil {
		return err
	}
	switch {
	case f.hmac && f.jwt:
		return cli.Usagef("--hmac and --jwt: use only one of them")
	case f.hmac:
		f.own.Auth = bench.HMAC
	case f.jwt:
		f.own.Auth = bench.JWT
	case f.secret.Key != "" || f.secret.File != "":
		return cli.Usagef("a secret key requires --hmac or --jwt")
	}
	if f.own.Auth != bench.Plain {
		if f.own.Secret, err = a.SecretKey(&f.secret); err != nil {
			return err
		}
	}
	if err := f.own.Validate(); err != nil {
		return &cli.UsageError{Err: err}
	}
	return nil
}

// ownNode parses one URL.
func ownNode(method, address string) (bench.OwnNode, error) {
	target, whole, err := cli.SplitAddress(address)
	if err != nil {
		return bench.OwnNode{}, err
	}
	u, err := url.Parse(address)
	if err != nil || !whole || u.Scheme != "http" {
		return bench.OwnNode{}, cli.Usagef("%q must be an http URL with a host, such as http://127.0.0.1:8001/shop/items", address)
	}
	if err := cli.CheckCall(method, target); err != nil {
		return bench.OwnNode{}, err
	}
	port := u.Port()
	if port == "" {
		port = "80"
	}
	return bench.OwnNode{Address: net.JoinHostPort(u.Hostname(), port), URI: target}, nil
}

// readHeaders parses headers of the form NAME: VALUE.
func readHeaders(list []string) (fields [][2]string, err error) {
	for _, text := range list {
		name, value, ok := strings.Cut(text, ":")
		if !ok || name == "" || strings.ContainsAny(text, "\r\n") || strings.ContainsAny(name, " \t") {
			return nil, cli.Usagef("--header %q: must be 'NAME: VALUE', on one line", text)
		}
		fields = append(fields, [2]string{name, strings.TrimSpace(value)})
	}
	return fields, nil
}

// readBody returns the body given by --body, --body-file or --body-size.
func (f *loadFlags) readBody() ([]byte, error) {
	given := 0
	for _, is := range []bool{f.body != "", f.bodyFile != "", f.bodySize != 0} {
		if is {
			given++
		}
	}
	switch {
	case given > 1:
		return nil, cli.Usagef("--body, --body-file and --body-size: use only one of them")
	case f.bodySize < 0 || f.bodySize > bench.MostBody:
		return nil, cli.Usagef("--body-size %d: must be 0 to %d", f.bodySize, bench.MostBody)
	case f.bodySize > 0:
		return bench.Payload(f.bodySize), nil
	case f.bodyFile != "":
		body, err := os.ReadFile(f.bodyFile)
		if err != nil {
			return nil, cli.Usagef("--body-file: %w", err)
		}
		return body, nil
	}
	return []byte(f.body), nil
}

package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
)

// Environment variables for commands that connect to a node, in addition to those in package client.
const (
	envAdminCA        = "TOLLGATE_ADMIN_CA"
	envTokenFile      = "TOLLGATE_TOKEN_FILE"
	envClusterKey     = node.EnvClusterKey
	envClusterKeyFile = "TOLLGATE_CLUSTER_KEY_FILE"
)

const (
	defaultAdminURL = "127.0.0.1:9001"
	exampleAdminURL = "https://127.0.0.1:9001"
	// defaultCallTimeout allows for a join, which can take 30 seconds.
	defaultCallTimeout = 40 * time.Second
)

// nodeFlags are common to all commands that connect to a node.
type nodeFlags struct {
	adminURL, adminCA, keyFile string
	timeout                    time.Duration
}

func (f *nodeFlags) add(cmd *cobra.Command, timeout time.Duration) {
	flags := cmd.Flags()
	flags.StringVar(&f.adminURL, "admin-url", "",
		"a node's admin API `URL`, or a comma-separated list to try in order; changes go to every region in the list "+
			"(env "+client.EnvAdminURL+", default "+defaultAdminURL+")")
	flags.StringVar(&f.adminCA, node.AdminCA, "",
		"PEM `FILE` of CA certificates to trust, such as the output of tollgate ca (env "+envAdminCA+")")
	addKeyFile(cmd, &f.keyFile)
	flags.DurationVar(&f.timeout, "timeout", timeout, "how long to wait for a node to respond")
	cli.MarkGlobal(flags, "admin-url", node.AdminCA, node.ClusterKeyFile, "timeout")
}

func addKeyFile(cmd *cobra.Command, into *string) {
	cmd.Flags().StringVar(into, node.ClusterKeyFile, "",
		"`FILE` containing the cluster key, from which the cluster's CA is derived (env "+envClusterKeyFile+" or "+envClusterKey+")")
}

// clientFlags are common to all commands that make authenticated admin requests.
type clientFlags struct {
	nodeFlags
	token, tokenFile string
	json             bool
}

func (f *clientFlags) add(cmd *cobra.Command) {
	f.nodeFlags.add(cmd, defaultCallTimeout)
	flags := cmd.Flags()
	flags.StringVar(&f.token, "token", "",
		"admin API `TOKEN`; visible to other users of this machine, so prefer --token-file (env "+client.EnvToken+")")
	flags.StringVar(&f.tokenFile, "token-file", "", "`FILE` containing the admin API token (env "+envTokenFile+")")
	flags.BoolVar(&f.json, cli.FlagJSON, false, "print the result as JSON")
	cli.MarkGlobal(flags, "token", "token-file")
}

// connectionFlags returns the flags that select and authenticate with a node, for the root command's help.
func connectionFlags() *pflag.FlagSet {
	var cmd cobra.Command
	new(clientFlags).add(&cmd)
	_, global := cli.SplitFlags(cmd.Flags())
	return global
}

// client builds a client from the flags and environment.
func (a *app) client(f *clientFlags) (*client.Client, error) {
	c, err := a.connection(&f.nodeFlags, false)
	if err != nil {
		return nil, err
	}
	c.Token, err = a.secretOf("--token", f.token, "--token-file", f.tokenFile, client.EnvToken, envTokenFile)
	if err != nil {
		return nil, err
	}

	for _, base := range c.URLs {
		if address, plain := strings.CutPrefix(base, "http://"); c.Token != "" && plain && !client.IsLoopback(base) {
			fmt.Fprintf(a.Stderr, "warning: --admin-url %s: the token is sent unencrypted; "+
				"use https://%s if the node has a cluster key\n", base, address)
		}
	}
	return c, nil
}

// connection builds a client without a token. If trustLoopback is set, it skips certificate verification for loopback
// nodes. Deriving the cluster's CA for every health check would use more resources than the node itself does.
func (a *app) connection(f *nodeFlags, trustLoopback bool) (*client.Client, error) {
	key, err := a.clusterKeyOf(f.keyFile)
	if err != nil {
		return nil, err
	}
	ca := cmp.Or(f.adminCA, a.Env[envAdminCA])
	urls, err := a.adminURLs(f, key != "" || ca != "")
	if err != nil {
		return nil, err
	}
	if f.timeout <= 0 {
		return nil, cli.Usagef("invalid --timeout %v: must be greater than 0", f.timeout)
	}

	needsVerification := func(address string) bool {
		trusted := trustLoopback && client.IsLoopback(address)
		return strings.HasPrefix(address, "https:") && !trusted
	}
	trust := &tls.Config{InsecureSkipVerify: true}
	if slices.ContainsFunc(urls, needsVerification) {
		if trust, err = node.AdminTrust(ca, key); err != nil {
			return nil, &cli.UsageError{Err: err}
		}
	}

	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = trust
	httpClient := &http.Client{Timeout: f.timeout, Transport: transport, CheckRedirect: api.NoRedirect}
	return &client.Client{URLs: urls, HTTP: httpClient}, nil
}

// adminURLs parses the list of admin URLs. An address without a scheme defaults to HTTPS if it is remote, or if
// a CA or cluster key is configured.
func (a *app) adminURLs(f *nodeFlags, hasCA bool) ([]string, error) {
	name, value := "--admin-url", f.adminURL
	if value == "" {
		name, value = client.EnvAdminURL, a.Env[client.EnvAdminURL]
	}
	if value == "" {
		value = defaultAdminURL
	}

	var urls []string
	for part := range strings.SplitSeq(value, ",") {
		part = strings.TrimSpace(part)
		address := part
		if part != "" && !strings.Contains(part, "://") {
			address = "https://" + part
			if !hasCA && client.IsLoopback(address) {
				address = "http://" + part
			}
		}
		if !isBaseURL(address) {
			return nil, cli.Usagef("%s: %q must be HOST:PORT, or an http or https URL such as %s", name, part, exampleAdminURL)
		}
		urls = append(urls, strings.TrimRight(address, "/"))
	}
	return urls, nil
}

// isBaseURL reports whether an address is an HTTP or HTTPS URL without credentials, a query or a fragment.
func isBaseURL(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && u.User == nil && u.RawQuery == "" && u.Fragment == ""
}

// showFunc formats the body of a response for the terminal.
type showFunc func(response []byte, out *bytes.Buffer) error

// showResponseFunc is like showFunc, but receives the whole response, including its ETag.
type showResponseFunc func(response *api.Answer, out *bytes.Buffer) error

// showBody adapts a showFunc to a showResponseFunc.
func showBody(show showFunc) showResponseFunc {
	return func(response *api.Answer, out *bytes.Buffer) error { return show(response.Body, out) }
}

// call sends one request and prints the response, either as raw JSON or formatted by show.
func (a *app) call(cmd *cobra.Command, f *clientFlags, rq api.Request, show showFunc) error {
	return a.callWithETag(cmd, f, rq, showBody(show))
}

// callWithETag is like call, but also passes the response's ETag to the show function.
func (a *app) callWithETag(cmd *cobra.Command, f *clientFlags, rq api.Request, show showResponseFunc) error {
	c, err := a.client(f)
	if err != nil {
		return err
	}
	if !rq.Reads() {
		if err := checkOneRegion(cmd.Context(), c); err != nil {
			return err
		}
	}
	return a.callRegion(cmd.Context(), client.Region{Client: c}, f, rq, show)
}

// checkOneRegion returns an error if the client's nodes are in several regions.
func checkOneRegion(ctx context.Context, c *client.Client) error {
	regions, err := c.Regions(ctx)
	if err == nil && len(regions) > 1 {
		return oneRegionError(regions)
	}
	return err
}

// oneRegionError rejects several regions for a command that can only change one.
func oneRegionError(regions []client.Region) error {
	return cli.Usagef("--admin-url lists nodes in %d regions (%s), but this command works on one region at a time",
		len(regions), client.RegionNames(regions))
}

// callRegion sends one request to a region and prints the response.
func (a *app) callRegion(
	ctx context.Context, r client.Region, f *clientFlags, rq api.Request, show showResponseFunc,
) error {
	response, err := r.Do(ctx, rq)
	return a.printResponse(r, f, response, err, show)
}

// printResponse prints a region's response, or returns the error that the request ended with.
func (a *app) printResponse(
	r client.Region, f *clientFlags, response *api.Answer, err error, show showResponseFunc,
) error {

	var rejected *client.RejectedError
	if f.json && errors.As(err, &rejected) {
		return errors.Join(err, r.PrintJSON(a.Process, rejected.Response.Body))
	}
	if err != nil {
		return err
	}

	if f.json {
		return r.PrintJSON(a.Process, response.Body)
	}

	if err := a.Print([]byte(r.Title())); err != nil { // before any warnings
		return err
	}
	var out bytes.Buffer
	if err := show(response, &out); err != nil {
		return err
	}
	return a.Print(out.Bytes())
}

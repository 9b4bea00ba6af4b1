package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) explainCommand() *cobra.Command {
	var f clientFlags
	var fields []string
	var clientIP string
	cmd := &cobra.Command{
		Use:   "explain METHOD URL",
		Short: "Show what a node would do with a request, without sending it",
		Long: "Show what a node would do with a request: the domain and endpoint, the decision of each plugin with its\n" +
			"reason, the state of the quotas, and the request that the backend would get. The command sends nothing and\n" +
			"counts nothing. URL is the URL at the gateway, or only its path and query; its host becomes the header Host.\n" +
			"The exit status is 0 also if the request would be refused.",
		Example: "  tollgate explain GET /shop/items?page=2 -H 'Origin: https://app.example' --client-ip 203.0.113.7",
		Args:    cli.Takes("METHOD", "URL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			rq, err := newExplainRequest(args[0], args[1], fields, clientIP)
			if err != nil {
				return err
			}
			body, err := json.Marshal(rq)
			if err != nil {
				return err
			}
			return a.call(cmd, &f, api.Request{Method: http.MethodPost, Path: api.ExplainPath, Body: body}, func(response []byte, out *bytes.Buffer) error {
				return showExplanation(rq, response, out)
			})
		},
	}
	f.add(cmd)
	cmd.Flags().StringArrayVarP(&fields, "header", "H", nil, "header of the request, `'NAME: VALUE'`; repeat the flag for more")
	cmd.Flags().StringVar(&clientIP, "client-ip", "", "`IP` address of the client, which IPACL needs")
	return cmd
}

func newExplainRequest(method, address string, fields []string, clientIP string) (*api.ExplainRequest, error) {
	target, whole, err := cli.SplitAddress(address)
	if err != nil {
		return nil, err
	}
	rq := &api.ExplainRequest{Method: method, URL: target, Headers: map[string][]string{}, ClientIP: clientIP}
	spelling := map[string]string{} // of the first of a name, by its lower case
	for _, field := range fields {
		name, value, ok := strings.Cut(field, ":")
		if name = strings.TrimSpace(name); !ok || name == "" {
			// Not the field itself: what stands there may be a credential.
			return nil, cli.Usagef("--header: must be 'NAME: VALUE', such as 'Origin: https://app.example'")
		}
		lower := strings.ToLower(name)
		if spelling[lower] == "" {
			spelling[lower] = name
		}
		name = spelling[lower]
		rq.Headers[name] = append(rq.Headers[name], strings.TrimSpace(value))
	}
	if clientIP != "" {
		if _, err := netip.ParseAddr(clientIP); err != nil {
			return nil, cli.Usagef("--client-ip %q: must be an IP address such as 203.0.113.7", clientIP)
		}
	}
	if whole && spelling["host"] == "" {
		u, err := url.Parse(address)
		if err != nil {
			return nil, cli.Usagef("%q: %w", address, err)
		}
		rq.Headers["Host"] = []string{u.Host}
	}
	return rq, nil
}

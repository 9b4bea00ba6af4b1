package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/plugin"
)

func (a *app) explainCommand() *cobra.Command {
	var f clientFlags
	var fields []string
	var clientIP, consumer string
	cmd := &cobra.Command{
		Use:   "explain METHOD URL",
		Short: "Show how a request would be handled, without sending it",
		Long: "Show how a node would handle a request: the matching API and route, each step's decision and the reason for\n" +
			"it, the state of the quotas, and the request that the backend would receive. Nothing is sent to the backend or\n" +
			"counted against a limit.\n\n" +
			"Pass either the full gateway URL, whose host becomes the Host header, or just its path and query. The exit\n" +
			"status is 0 even if the request would be rejected.",
		Example: "  tollgate explain GET /shop/items?page=2 -H 'Origin: https://app.example' --client-ip 203.0.113.7\n" +
			"  tollgate explain GET /shop/items --consumer kim",
		Args: cli.Takes("METHOD", "URL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			rq, err := newExplainRequest(args[0], args[1], fields, clientIP)
			if err != nil {
				return err
			}
			rq.Consumer = consumer
			body, err := json.Marshal(rq)
			if err != nil {
				return err
			}

			request := api.Request{Method: http.MethodPost, Path: api.ExplainPath, Body: body}
			return a.call(cmd, &f, request, func(response []byte, out *bytes.Buffer) error {
				return showExplanation(rq, response, out)
			})
		},
	}

	f.add(cmd)
	cmd.Flags().StringArrayVarP(&fields, "header", "H", nil, "add a request header, as `'NAME: VALUE'`; can be repeated")
	cmd.Flags().StringVar(&clientIP, "client-ip", "", "the client's `IP` address, for checking allowIps and denyIps")
	cmd.Flags().StringVar(&consumer, "consumer", "",
		"assume that the request has an API key of the consumer with this `ID`, or PRODUCT/ID")
	return cmd
}

func newExplainRequest(method, address string, headers []string, clientIP string) (*api.ExplainRequest, error) {
	target, hasHost, err := cli.SplitAddress(address)
	if err != nil {
		return nil, err
	}

	rq := &api.ExplainRequest{Method: method, URL: target, Headers: map[string][]string{}, ClientIP: clientIP}
	spelling := map[string]string{} // lowercase name to first spelling
	for _, field := range headers {
		name, value, ok := strings.Cut(field, ":")
		name = strings.TrimSpace(name)
		if !ok || name == "" {
			// Don't echo the header, which may contain a credential.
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

	if hasHost && spelling["host"] == "" {
		u, err := url.Parse(address)
		if err != nil {
			return nil, cli.Usagef("%q: %w", address, err)
		}
		rq.Headers["Host"] = []string{u.Host}
	}
	return rq, nil
}

// explainWords holds the labels that depend on the API's format.
type explainWords struct{ steps, step string }

var (
	toastWords  = explainWords{"Plugins, in order", "PLUGIN"}
	nativeWords = explainWords{"Steps, in order", "SETTING"}
)

// showExplanation prints a request's route, each plugin's decision and the outcome.
func showExplanation(rq *api.ExplainRequest, response []byte, out *bytes.Buffer) error {
	var e proxy.Explanation
	if err := client.Decode(response, &e); err != nil {
		return err
	}

	fmt.Fprintf(out, "Request   %s %s\n", cli.Cell(rq.Method), cli.Cell(cmp.Or(e.MaskedURL, rq.URL)))
	words := toastWords
	if e.API != nil && e.API.Native {
		words = nativeWords
	}
	if e.API == nil {
		out.WriteString("API       none\n")
	} else {
		fmt.Fprintf(out, "API       %s (%s)\n", cli.Cell(e.API.Key), cli.Cell(e.API.Name))
		if e.API.PublicURL != "" {
			fmt.Fprintf(out, "Found by  %s\n", cli.Cell(e.API.PublicURL))
		}
		fmt.Fprintf(out, "Route     %s\n", endpointLine(e.Endpoint))
	}

	if len(e.Plugins) > 0 {
		fmt.Fprintf(out, "\n%s\n", words.steps)
		if err := showFindings(e.Plugins, words, out); err != nil {
			return err
		}
	}

	out.WriteString("\n")
	if e.Request != nil {
		showRequest(e.Request, out)
	}
	if e.Response != nil {
		showResponse(e.Response, out)
	}
	return nil
}

func endpointLine(e *proxy.ExplainedEndpoint) string {
	if e == nil {
		return "none"
	}

	var variables []string
	for _, name := range slices.Sorted(maps.Keys(e.Variables)) {
		variables = append(variables, fmt.Sprintf("{%s} is %s", cli.Cell(name), cli.Cell(e.Variables[name])))
	}

	text := cli.Cell(strings.TrimSpace(e.Method + " " + e.Pattern))
	if e.Route != "" {
		text = cli.Cell(e.Route) + ", operation " + text
	}
	if e.Closed {
		text += ", which has serve: false"
	}
	if variables != nil {
		text += ", " + strings.Join(variables, ", ")
	}
	return text
}

// decisionWords replaces the older terms that the JSON output has to keep.
var decisionWords = map[plugin.Decision]string{
	plugin.Rejected:  "reject",
	plugin.Responded: "respond",
	plugin.Called:    "forward",
}

func showFindings(findings []plugin.Finding, words explainWords, out *bytes.Buffer) error {
	rows := make([][]string, len(findings))
	signed := ""
	for i, f := range findings {
		step := cmp.Or(f.Key, strings.Join(f.Plugins, ", "))
		decision := cmp.Or(decisionWords[f.Decision], string(f.Decision))
		rows[i] = []string{strconv.Itoa(i + 1), step, decision, f.Reason}
		if f.StringToSign != "" {
			signed = f.StringToSign
		}
	}

	if err := cli.Table(out, "#|"+words.step+"|DECISION|WHY", rows); err != nil {
		return err
	}
	if signed != "" {
		fmt.Fprintf(out, "\nSigned    %s\n", cli.Cell(signed)) // Cell escapes the newlines
	}
	return nil
}

func showRequest(request *proxy.ExplainedRequest, out *bytes.Buffer) {
	fmt.Fprintf(out, "Forwards  %s %s\n", cli.Cell(request.Method), cli.Cell(request.URL))
	showFields("sets", request.SetHeaders, out)
	for _, name := range request.DroppedHeaders {
		fmt.Fprintf(out, "  drops   %s\n", cli.Cell(name))
	}
}

func showResponse(response *plugin.Response, out *bytes.Buffer) {
	fmt.Fprintf(out, "Responds  %d", response.Status)
	if response.ResultMessage != "" {
		fmt.Fprintf(out, ", %s", cli.Cell(response.ResultMessage)) // the message starts with the code
	}
	if response.BodyBytes > 0 {
		fmt.Fprintf(out, ", with a body of %s", cli.Plural(response.BodyBytes, "byte"))
	}
	out.WriteString("\n")
	showFields("sets", response.Headers, out)
}

func showFields(verb string, fields map[string]string, out *bytes.Buffer) {
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		value := ""
		if fields[name] != "" {
			value = " " + cli.Cell(fields[name])
		}
		fmt.Fprintf(out, "  %-6s  %s:%s\n", verb, cli.Cell(name), value)
	}
}

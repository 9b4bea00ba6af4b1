package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/apply"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/overlay"
)

func (a *app) importCommand() *cobra.Command {
	var f clientFlags
	var overrides documentFlags
	var deploy, dryRun, replace bool
	var ifMatch, note string
	cmd := &cobra.Command{
		Use:   "import FILE|-",
		Short: "Save a config file or an OpenAPI document as a draft",
		Long: "Save a draft of each API and product in a config file such as tollgate.yaml. Drafts don't affect traffic until\n" +
			"you deploy them, with --deploy or `tollgate deploy`. Use - to read from standard input. Flags that override an\n" +
			"API's settings, such as --backend, work only if the file has one API.\n\n" +
			"FILE can also be a Swagger 2.0 or OpenAPI 3 document, in JSON or YAML. Unless you set --key, the API is named\n" +
			"after the host and path of --public-url, or else after the document's basePath or the path of its first\n" +
			"server. Flag values are stored as part of the document. If the document is generated, keep its gateway\n" +
			"settings in a separate file and add that file with --with.\n\n" +
			"The output includes a sample request and the backend URL that it maps to, so that you can check the paths.",
		Example: "  tollgate import tollgate.yaml --dry-run\n" +
			"  tollgate import petstore.yaml --key pets --backend http://10.0.0.5:8080 --deploy\n" +
			"  tollgate import openapi.json --with gateway.yaml --deploy",
		Args: cli.Takes("FILE|-"),
		RunE: func(cmd *cobra.Command, args []string) error {
			file, err := a.readInput(args[0])
			if err != nil {
				return err
			}

			query := url.Values{}
			if note != "" {
				query.Set("note", note)
			}
			for name, set := range map[string]bool{"deploy": deploy, "dryRun": dryRun, "diff": dryRun, "replace": replace} {
				if set {
					query.Set(name, "true")
				}
			}
			rq := api.Request{
				Method:  http.MethodPost,
				Path:    api.DomainsPath,
				Query:   query,
				Files:   apply.FileNames(args[0], overrides.overlays),
				IfMatch: entityTag(ifMatch),
			}

			if assembly.Accepts(file.Name, file.Text) {
				entries, err := a.assemble(file, &overrides)
				if err != nil {
					return err
				}
				return a.importEntries(cmd.Context(), &f, entries, &overrides, rq)
			}

			document, err := a.mergeWith(file, overrides.overlays)
			if err != nil {
				return err
			}
			rq.Body = document.Text
			maps.Copy(rq.Query, overrides.query())
			err = a.callAllRegions(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				return a.showSaved(response, out, dryRun, document)
			})
			return client.WithDocument(err, document)
		},
	}

	f.add(cmd)
	cmd.Flags().BoolVar(&deploy, "deploy", false, "deploy the draft after saving it")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the changes without saving them")
	cmd.Flags().BoolVar(&replace, "replace", false, "overwrite an existing draft even if it has a different title")
	cmd.Flags().StringVar(&note, "note", "", "`TEXT` to record with the revision, up to 1,000 characters")
	overrides.add(cmd)
	addIfMatch(cmd, &ifMatch)
	return cmd
}

func addIfMatch(cmd *cobra.Command, into *string) {
	cmd.Flags().StringVar(into, "if-match", "",
		"fail unless the draft still has this `ETAG` (see tollgate export --etag)")
}

// entityTag adds the quotes around an ETag if the shell has removed them.
func entityTag(text string) string {
	if text == "" || text == "*" || strings.Contains(text, `"`) {
		return text
	}
	return `"` + text + `"`
}

// documentFlags supplement or override the values in a spec.
type documentFlags struct {
	key, name, scheme string
	backends          []string
	publicURLs        []string
	overlays          []string // from --with
	// backendFlag is the flag's name in messages, if it is not --backend.
	backendFlag string
}

func (f *documentFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	addWith(flags, &f.overlays)
	flags.StringVar(&f.key, "key", "", "override the API's `NAME`")
	flags.StringVar(&f.name, "title", "", "override the API's `TITLE`")
	cli.Alias(cmd, "title", "name")
	flags.StringVar(&f.scheme, "scheme", "", "override the `SCHEME` that clients may use: http, https or \"http,https\"")
	flags.StringArrayVar(&f.backends, "backend", nil,
		"override the backend `URL`; an OpenAPI document's base path is appended to it"+routeBackendHelp)
	cli.Alias(cmd, "backend", "endpoint-server")
	flags.StringArrayVar(&f.publicURLs, "public-url", nil,
		"the API's public `URL`, such as https://api.shop.example/v1, "+
			"or \"document\" for the URLs in the OpenAPI document; can be repeated")
}

const routeBackendHelp = "; to set one route's backend, repeat the flag with 'GET /x=URL'"

// query returns the flags as import query parameters.
func (f *documentFlags) query() url.Values {
	query := url.Values{}
	for name, values := range map[string][]string{"endpointServer": f.backends, "publicUrl": f.publicURLs} {
		if values != nil {
			query[name] = values
		}
	}
	for name, value := range map[string]string{"key": f.key, "name": f.name, "scheme": f.scheme} {
		if value != "" {
			query.Set(name, value)
		}
	}
	return query
}

// showSaved prints the result of an import, starting with any warnings.
func (a *app) showSaved(response []byte, out *bytes.Buffer, dryRun bool, document *overlay.Document) error {
	var s api.Saved
	if err := client.Decode(response, &s); err != nil {
		return err
	}
	a.printSaved(&s, out, dryRun, document)
	return nil
}

func (a *app) printSaved(saved *api.Saved, out *bytes.Buffer, dryRun bool, document *overlay.Document) {
	display.Warnings(a.Stderr, saved.Warnings, document)

	key := cli.Cell(saved.Key)
	switch {
	case dryRun:
		fmt.Fprintf(out, "%s: the document is valid; nothing was saved\n", key)
	case saved.Deployed:
		fmt.Fprintf(out, "%s: revision %d is live%s\n", key, saved.Revision, display.NotYetOn(saved.Pending))
	default:
		fmt.Fprintf(out, "%s: saved as revision %d, not live yet; run `tollgate deploy %s` to deploy it\n",
			key, saved.Revision, key)
	}
	out.WriteString(display.ExampleLine(saved.Example))
	showPlanned(saved.Diff, out)

	if !document.IsNative() {
		document = nil // its notes are printed without a file and line
	}
	for _, note := range display.Locate(saved.Notes, document) {
		fmt.Fprintf(a.Stderr, "note: %s\n", cli.Cell(note.String()))
	}
}

// showPlanned prints what a deploy would change, if the API is already deployed.
func showPlanned(diff *api.Diff, out *bytes.Buffer) {
	switch {
	case diff == nil || diff.DeployedRevision == nil:
	case diff.Equal:
		fmt.Fprintf(out, "No changes from live revision %d.\n", *diff.DeployedRevision)
	default:
		fmt.Fprintf(out, "%s from live revision %d:\n",
			changeCount(len(diff.Changes), diff.Truncated), *diff.DeployedRevision)
		display.WriteDiff(diff, out)
	}
}

func (a *app) exportCommand() *cobra.Command {
	var f clientFlags
	var deployed, secrets, etag bool
	cmd := &cobra.Command{
		Use:   "export API",
		Short: "Print an API's configuration",
		Long: "Print an API's configuration in the format in which it was imported, or as JSON with --json. You can pass the\n" +
			"output to `tollgate import` to recreate the API.",
		Args: cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{}
			if deployed {
				query.Set("deployed", "true")
			}
			if secrets {
				query.Set("secrets", "true")
			}
			accept := api.AcceptAsItCame
			if f.json {
				accept = ""
			}

			rq := api.Request{Method: http.MethodGet, Path: api.DomainPath(args[0]), Query: query, Accept: accept}
			return a.callWithETag(cmd, &f, rq, func(response *api.Answer, out *bytes.Buffer) error {
				if etag {
					fmt.Fprintf(a.Stderr, "ETag: %s\n", cli.Cell(response.ETag))
				}
				_, err := out.Write(cli.Line(response.Body)) // already indented by the node
				return err
			})
		},
	}

	f.add(cmd)
	cmd.Flags().BoolVar(&deployed, "deployed", false, "print the live revision instead of the draft")
	cmd.Flags().BoolVar(&etag, "etag", false, "also print the draft's ETag to standard error, for use with --if-match")
	cmd.Flags().BoolVar(&secrets, "secrets", false, "show secrets instead of ********")
	return cmd
}

func (a *app) deployCommand() *cobra.Command {
	var f clientFlags
	var ifMatch string
	cmd := &cobra.Command{
		Use:   "deploy API",
		Short: "Deploy an API's draft to all nodes",
		Args:  cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.callAllRegions(cmd, &f, deployRequest(args[0], ifMatch, nil), a.showDeployed)
		},
	}

	f.add(cmd)
	addIfMatch(cmd, &ifMatch)
	return cmd
}

// deployRequest builds a request to deploy the draft, or the revision named in body.
func deployRequest(key, ifMatch string, body []byte) api.Request {
	return api.Request{Method: http.MethodPost, Path: api.DeployPath(key), Body: body, IfMatch: entityTag(ifMatch)}
}

func (a *app) showDeployed(response []byte, out *bytes.Buffer) error {
	return a.showSaved(response, out, false, nil)
}

func (a *app) apisCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:     "apis",
		Aliases: []string{"domains"},
		Short:   "List the APIs",
		Args:    cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.DomainsPath}, showAPIs)
		},
	}

	f.add(cmd)
	return cmd
}

func showAPIs(response []byte, out *bytes.Buffer) error {
	var list []catalog.Summary
	if err := client.Decode(response, &list); err != nil {
		return err
	}
	if len(list) == 0 {
		out.WriteString("There are no APIs yet. To create one, write a tollgate.yaml and run `tollgate apply`.\n")
		return nil
	}

	rows := make([][]string, len(list))
	titles := "API|TITLE|DRAFT|DEPLOYED|ROUTES"
	isPublic := slices.ContainsFunc(list, func(summary catalog.Summary) bool { return summary.PublicURLs != nil })
	if isPublic {
		titles += "|PUBLIC URLS"
	}

	for i, summary := range list {
		deployed := ""
		if summary.DeployedRevision != nil {
			deployed = strconv.FormatUint(*summary.DeployedRevision, 10)
		}
		draft := strconv.FormatUint(summary.DraftRevision, 10)
		rows[i] = []string{summary.Key, summary.Name, draft, deployed, strconv.Itoa(summary.Endpoints)}
		if isPublic {
			rows[i] = append(rows[i], strings.Join(summary.PublicURLs, " "))
		}
	}
	return cli.Table(out, titles, rows)
}

func (a *app) cloneCommand() *cobra.Command {
	var f clientFlags
	var name string
	cmd := &cobra.Command{
		Use:   "clone API NEW_API",
		Short: "Copy an API's draft to a new API",
		Args:  cli.Takes("API", "NEW_API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			copied := api.NewDomain{Key: args[1]}
			if cmd.Flags().Changed("title") {
				copied.Name = &name
			}

			body, err := json.Marshal(copied)
			if err != nil {
				return err
			}
			rq := api.Request{Method: http.MethodPost, Path: api.ClonePath(args[0]), Body: body}
			return a.callAllRegions(cmd, &f, rq, a.showDeployed)
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&name, "title", "", "`TITLE` of the new API (default: the original's title)")
	cli.Alias(cmd, "title", "name")
	return cmd
}

func (a *app) deleteCommand() *cobra.Command {
	var f clientFlags
	var confirm string
	cmd := &cobra.Command{
		Use:   "delete API --confirm API",
		Short: "Delete an API, including its quotas and consumers",
		Args:  cli.Takes("API"),
		RunE: func(cmd *cobra.Command, args []string) error {
			key := args[0]
			if confirm != key {
				return cli.Usagef("deleting an API cannot be undone; to proceed, add --confirm %s", cli.Cell(key))
			}

			rq := api.Request{Method: http.MethodDelete, Path: api.DomainPath(key), Query: url.Values{"confirm": {key}}}
			return a.callAllRegions(cmd, &f, rq, func(response []byte, out *bytes.Buffer) error {
				var d api.Deleted
				if err := client.Decode(response, &d); err != nil {
					return err
				}

				display.ConsumerWarnings(a.Stderr, d.Warnings)
				fmt.Fprintf(out, "%s: deleted\n", cli.Cell(key))
				if len(d.Products) > 0 {
					fmt.Fprintf(out, "These products still refer to the API: %s\n", strings.Join(d.Products, ", "))
				}
				return nil
			})
		},
	}

	f.add(cmd)
	cmd.Flags().StringVar(&confirm, "confirm", "", "repeat the name of the `API` to confirm the deletion")
	return cmd
}

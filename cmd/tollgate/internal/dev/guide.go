package dev

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// maxTries is the number of endpoints tried in search of a working example request.
const maxTries = 50

// guide returns the startup message, which explains how to call the API and how to stop.
func (p *publisher) guide(ctx context.Context, text []byte, opts reader.Options, saved api.Saved) string {
	var b strings.Builder
	nodes := p.ports.nodes
	if p.isDemo() {
		b.WriteString("The demo API is live. It allows 10 requests per minute")
		if len(nodes) > 1 {
			fmt.Fprintf(&b, " across all %d nodes", len(nodes))
		}
		b.WriteString(". Try it:\n\n" + p.atEachNode("curl URL/demo"))
		fmt.Fprintf(&b, "\nThis is its entire configuration:\n\n%s", demoFile(p.ports.backendURL()).Text)
		b.WriteString("\nA second API, which is defined by a Swagger document, has the same limit:\n\n")
	} else if len(p.With) > 0 {
		fmt.Fprintf(&b, "%s is live with %s, and is reloaded whenever you save one of them. Try it:\n\n",
			p.name(), strings.Join(p.With, ", "))
	} else {
		fmt.Fprintf(&b, "%s is live, and is reloaded whenever you save it. Try it:\n\n", p.name())
	}

	command, why := p.example(ctx, text, opts, saved.Key)
	b.WriteString(p.atEachNode(command))
	if why != "" {
		fmt.Fprintf(&b, "\nThe gateway rejects this request: %s\n", why)
	}
	if p.File != "" && opts.Backend == p.ports.backendURL() {
		b.WriteString("\nThe document has no backend, so a built-in one echoes each request. To use your own, " +
			"add\n--endpoint-server URL.\n")
	}
	return b.String() + p.closing()
}

// atEachNode returns a command once for each node, with the placeholder URL replaced.
func (p *publisher) atEachNode(command string) (text string) {
	for _, a := range p.ports.nodes {
		text += "  " + strings.ReplaceAll(command, "URL/", a.url()+"/") + "\n"
	}
	return text
}

// closing returns the end of the startup message.
func (p *publisher) closing() string {
	var b strings.Builder
	if p.Public {
		fmt.Fprintf(&b, "\nTo reach the API from outside the container, publish its port: docker run -p %d:%d …\n",
			p.ports.first, p.ports.first)
	} else {
		fmt.Fprintf(&b, "\nThe console is at http://%s/console/\n", p.ports.nodes[0].admin)
	}

	switch {
	case !p.isDemo():
	case p.Public:
		b.WriteString("To run your own API, mount its OpenAPI or Swagger document: -v \"$PWD/shop.yaml:/api.yaml\"\n")
	default:
		fmt.Fprintf(&b, "To run your own API: %s dev --backend URL --limit 100/m, "+
			"or write a tollgate.yaml like the one above.\n", p.Program)
	}

	b.WriteString("Ctrl-C stops everything. Requests:\n\n")
	return b.String()
}

// example returns a shell command for a request that the gateway accepts, with the word URL as a placeholder
// for a node's URL. If it finds no such request, the second result explains the rejection.
func (p *publisher) example(ctx context.Context, text []byte, opts reader.Options, key string) (command, why string) {
	doc, err := formats.Parse(text, opts)
	if err != nil || len(doc.API.Endpoints) == 0 {
		return "curl URL/" + key, ""
	}
	endpoints := doc.API.Endpoints
	slices.SortStableFunc(endpoints, func(a, b config.Endpoint) int { return effort(a) - effort(b) })

	if plugin := doc.API.Plugins.HMAC; plugin != nil { // each request needs a fresh signature
		return p.Program + " sign --secret-key " + quoted(plugin.SecretKey) + " --curl " +
			endpoints[0].Method + " " + quoted("URL/"+key+concrete(endpoints[0].Pattern)) + " | sh", ""
	}
	if plugin := doc.API.Plugins.JWT; plugin != nil {
		token := "YOUR-TOKEN"
		if plugin.SecretKey != "" {
			token = "$(" + p.token(plugin, &endpoints[0]) + ")"
		}
		return "curl " + credentials(plugin.From, token) + " " + quoted("URL/"+key+concrete(endpoints[0].Pattern)), ""
	}

	header := http.Header{}
	curl := "curl "
	if plugin := doc.API.Plugins.APIKey; plugin != nil {
		name := cmp.Or(plugin.Header, config.DefaultAPIKeyHeader)
		if secret, err := p.apiKey(ctx, key, exampleConsumer); err == nil {
			header.Set(name, secret)
			curl += "-H " + quoted(name+": "+secret) + " "
		}
	}

	for _, e := range endpoints[:min(len(endpoints), maxTries)] {
		path := "/" + key + concrete(e.Pattern)
		candidate := curl + quoted("URL"+path)
		if e.Method != http.MethodGet {
			candidate = curl + "-X " + e.Method + " " + quoted("URL"+path)
		}

		reason := p.rejection(ctx, e.Method, path, header)
		if reason == "" {
			return candidate, ""
		}
		if command == "" {
			command = candidate
			why = reason
		}
	}
	return command, why
}

// token returns the command that creates a JWT for an endpoint.
func (p *publisher) token(plugin *config.JWT, e *config.Endpoint) string {
	token := p.Program + " token " + p.keyOption(plugin.SecretKey)
	if plugin.Issuer != "" {
		token += " --issuer " + quoted(plugin.Issuer)
	}
	if len(plugin.Audience) > 0 {
		token += " --claim " + quoted("aud="+plugin.Audience[0])
	}

	if e.Access != nil {
		for _, way := range e.Access.Ways {
			if way.Needs.Has(config.WithToken) && len(way.Scopes) > 0 {
				return token + " --claim " + quoted("scope="+strings.Join(way.Scopes, " "))
			}
		}
	}
	return token
}

// credentials returns the curl options that send a token where JWT.From expects it.
func credentials(from, token string) string {
	location, name, _ := strings.Cut(cmp.Or(from, "header:Authorization"), ":")
	if location == "cookie" {
		return `-b "` + name + "=" + token + `"`
	}
	return `-H "` + name + ": Bearer " + token + `"`
}

const exampleConsumer = "example"

// apiKey creates an example consumer and returns its API key.
func (p *publisher) apiKey(ctx context.Context, owner, consumer string) (string, error) {
	_ = p.client.Call(ctx, http.MethodDelete, api.ConsumerPath(owner, consumer), nil, nil) // may exist from an earlier run
	body := map[string]string{"name": "Example consumer from tollgate dev"}
	if err := p.client.Call(ctx, http.MethodPut, api.ConsumerPath(owner, consumer), body, nil); err != nil {
		return "", err
	}

	var created api.NewKey
	err := p.client.Call(ctx, http.MethodPost, api.KeysPath(owner, consumer), nil, &created)
	return created.Key, err
}

// effort ranks endpoints by how hard they are to call.
func effort(e config.Endpoint) (effort int) {
	if e.Method != http.MethodGet && e.Method != config.AnyMethod {
		effort += 2
	}
	if strings.ContainsAny(e.Pattern, "{*?") {
		effort++
	}
	return effort
}

var (
	variable = regexp.MustCompile(`\{[^{}]*\}`)
	wildcard = regexp.MustCompile(`\*+|\?`)
)

// concrete returns a sample path that matches a pattern.
func concrete(pattern string) string {
	return wildcard.ReplaceAllString(variable.ReplaceAllString(pattern, "1"), "1")
}

// rejection calls the explain API to find out why the node would reject a request. It returns "" if the request
// would pass or the lookup fails.
func (p *publisher) rejection(ctx context.Context, method, path string, header http.Header) string {
	var e proxy.Explanation
	rq := api.ExplainRequest{Method: method, URL: path, Headers: header, ClientIP: "127.0.0.1"}
	err := p.client.Call(ctx, http.MethodPost, api.ExplainPath, rq, &e)
	if err != nil || e.Response == nil || e.Response.Status < 400 {
		return ""
	}

	for _, f := range e.Plugins {
		if f.Ends() {
			return f.Reason
		}
	}
	if e.API != nil && p.native.get(e.API.Key) != nil && nativeReasons[e.Response.ResultCode] != "" {
		return nativeReasons[e.Response.ResultCode]
	}
	return reasons[e.Response.ResultCode]
}

// quoted quotes a word for the shell if necessary.
func quoted(word string) string {
	if strings.Trim(word, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:,=@+") == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

package review

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/config"
)

// This file compares the APIs, routes and tools that consumers can call. Comparing those rather than the scopes
// themselves catches a typo on either side, and lets a scope be renamed on both.

func (c *termsCheck) compareAccess() {
	var dropped []string
	for _, api := range c.apisOf(c.Before, c.from.owner) {
		switch next := c.successorOf(api); {
		case api.Plugins.APIKey == nil:
		case next != nil:
			c.compareAPI(api, next)
		case c.keyScopes != "": // the consumer has the same finding
		case c.After.API(api.Key) == nil:
			c.note(api.Key, "takes away the API %q from %s of %q", api.Key, who, c.from.owner)
		default:
			dropped = append(dropped, api.Key)
		}
	}

	if dropped != nil {
		c.note(c.to.owner, "locks %s out of APIs that %q no longer includes: %s", who, c.to.owner, describe.List(dropped))
	}
}

// successorOf returns the API that serves the consumers' requests to an earlier one, or nil. It may have been renamed.
func (c *termsCheck) successorOf(api *config.API) *config.API {
	if next := c.After.API(api.Key); next != nil && c.termsOf(c.next).includes(api.Key) {
		return next
	}
	if len(api.PublicURLs) == 0 {
		return nil
	}

	for _, next := range c.apisOf(c.After, c.to.owner) {
		isLost := func(url config.PublicURL) bool { return !slices.Contains(next.PublicURLs, url) }
		if !slices.ContainsFunc(api.PublicURLs, isLost) {
			return next
		}
	}
	return nil
}

func (c *termsCheck) compareAPI(old, next *config.API) {
	had, has := c.old.Grants.For(c.from.plan), c.next.Grants.For(c.to.plan)
	subject := next.Key
	if !slices.Equal(had, has) {
		subject = c.to.owner
	} else if old == next {
		return
	}

	if next.Plugins.APIKey == nil {
		if c.Operation == Restore { // a deploy reports every removed setting
			c.note(subject, "removes API keys from %q, which then no longer identifies %s of %q", next.Key, who, c.from.owner)
		}
		return
	}
	if source := lostKeySource(old.Plugins.APIKey, next.Plugins.APIKey); source != "" {
		c.note(next.Key, "makes %q ignore %s, in which %s of %q may send their keys", next.Key, source, who, c.from.owner)
	}

	callers := who
	routes, scopes := lostRoutes(old, next, had, has)
	if c.keyScopes != "" && routes != nil {
		return // the consumer has the same finding
	}
	if c.keyScopes != "" {
		callers = "narrowed keys of " + who
		routes, scopes = lostRoutes(old, next, c.narrowed(had), c.narrowed(has))
	}
	if routes == nil {
		return
	}

	reason := "an API key is no longer enough"
	switch {
	case scopes == nil:
	case c.to.plan == "" || c.keyScopes != "":
		reason = "they lack the scope " + describe.List(scopes)
	default:
		reason = "the plan " + describe.Printable(c.to.plan) + " lacks the scope " + describe.List(scopes)
	}
	c.note(subject, "locks %s of %q out of %s on the API %q, because %s",
		callers, c.from.owner, describe.List(routes), next.Key, reason)
}

func (c *termsCheck) narrowed(granted []string) []string {
	return slices.DeleteFunc(strings.Fields(c.keyScopes), func(scope string) bool { return !slices.Contains(granted, scope) })
}

// lostKeySource names the header or query parameter for keys that has been replaced, or returns "".
func lostKeySource(old, next *config.APIKey) string {
	isOldHeader := func(name string) bool { return strings.EqualFold(name, old.HeaderName()) }
	keepsHeader := isOldHeader(next.HeaderName()) || (next.SDKs && slices.ContainsFunc(config.SDKKeyHeaders, isOldHeader))

	switch {
	case !old.QueryOnly && !keepsHeader:
		return "the header " + old.HeaderName()
	case old.Query != "" && next.Query != "" && old.Query != next.Query:
		return "the query parameter " + old.Query
	}
	return ""
}

// lostRoutes returns the routes and tools that a key with the given scopes can no longer call, and the scopes that it
// lacks for them. It ignores those that are removed for everybody.
func lostRoutes(old, next *config.API, had, has []string) (routes, scopes []string) {
	earlier := make(map[string]*config.Endpoint, len(old.Endpoints))
	for i := range old.Endpoints {
		earlier[old.Endpoints[i].ID()] = &old.Endpoints[i]
	}

	for i := range next.Endpoints {
		is := &next.Endpoints[i]
		was := cmp.Or(earlier[is.ID()], earlier[is.Pattern], earlier["/**"])
		if was == nil || was.Closed || is.Closed {
			continue
		}

		sent := config.WithKey
		if admitted, _ := admitsKey(old, was, sent, had); !admitted {
			sent |= config.WithSignature
		}
		if admitted, _ := admitsKey(old, was, sent, had); !admitted {
			continue
		}
		if admitted, missing := admitsKey(next, is, sent, has); !admitted {
			routes = append(routes, is.ID())
			scopes = append(scopes, missing...)
			continue
		}

		for _, tool := range is.Tools() {
			if missing := missingScopes(tool.Scopes, has); missing != nil && !tool.Closed && admitsTool(was, tool.Name, had) {
				routes = append(routes, is.ToolID(&tool))
				scopes = append(scopes, missing...)
			}
		}
	}

	slices.Sort(scopes)
	return slices.Compact(routes), slices.Compact(scopes)
}

// admitsKey reports whether a key with the given scopes can call a route, if the client sends only these credentials.
func admitsKey(api *config.API, e *config.Endpoint, sent config.Credentials, granted []string) (admitted bool, missing []string) {
	ways := []config.Way{{Needs: api.Plugins.Credentials()}}
	if e.Access != nil {
		ways = e.Access.Ways
	}

	for _, way := range ways {
		if way.Needs&^sent != 0 || !way.Needs.Has(config.WithKey) {
			continue
		}
		missing = missingScopes(way.Scopes, granted)
		if missing == nil {
			return true, nil
		}
	}

	ignoresKey := e.Access != nil && e.Access.Optional && !e.Access.Accepts(config.WithKey)
	return len(ways) == 0 || ignoresKey, missing
}

func admitsTool(e *config.Endpoint, name string, granted []string) bool {
	if e.Plugins.MCP == nil {
		return true
	}
	i := e.Plugins.MCP.Find(name)
	return i >= 0 && !e.Tools()[i].Closed && missingScopes(e.Tools()[i].Scopes, granted) == nil
}

func missingScopes(required, granted []string) (missing []string) {
	for _, scope := range required {
		if !slices.Contains(granted, scope) {
			missing = append(missing, scope)
		}
	}
	return missing
}

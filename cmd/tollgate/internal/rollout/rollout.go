// Package rollout plans the deploys of several APIs and products. A cluster rejects any single deploy that would
// give a URL to two APIs, so the commands that deploy one API at a time look for such conflicts before they change
// anything, and order the deploys so that each URL is free by the time it is needed.
package rollout

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// Change is the deploy or deletion of one API or product.
type Change struct {
	Key string
	// URLs lists the API's public URLs after the change, as in catalog.Summary.
	URLs                    []string
	Product, Native, Delete bool
	// OnlyURLs is set if the API is not served at its name after the change.
	OnlyURLs bool
}

// usesName reports whether a live entry is served at its name.
func usesName(d *catalog.Summary) bool { return !d.OnlyPublicURLs && d.Offer == nil }

// occupants records who has each API name and URL.
type occupants struct {
	names map[string]bool
	// urls lists the APIs by the locations of their URLs, and prefixes by the first segments of their hostless URLs.
	urls, prefixes map[string][]string
}

func newOccupants() *occupants {
	return &occupants{map[string]bool{}, map[string][]string{}, map[string][]string{}}
}

func (o *occupants) add(key string, urls []string, usesName bool) {
	o.names[key] = usesName
	for _, u := range urls {
		location := config.LocationOf(u)
		o.urls[location] = append(o.urls[location], key)
		if prefix := firstSegment(u); prefix != "" {
			o.prefixes[prefix] = append(o.prefixes[prefix], key)
		}
	}
}

// firstSegment returns the first path segment of a hostless URL, or "".
func firstSegment(url string) string {
	path, hostless := strings.CutPrefix(url, "/")
	if !hostless {
		return ""
	}
	segment, _, _ := strings.Cut(path, "/")
	return segment
}

// obstacle is another API that blocks a change.
type obstacle struct {
	key, reason string
	// byName is set if the other API's hostless URL begins with the name of the one that is changed.
	byName bool
}

func (o *occupants) obstacles(c Change) (list []obstacle) {
	if c.Product || c.Delete {
		return nil
	}

	for _, u := range c.URLs {
		for _, other := range o.urls[config.LocationOf(u)] {
			list = append(list, obstacle{
				key:    other,
				reason: fmt.Sprintf("%s is also a URL of the API %s; a URL can belong to only one API", u, other),
			})
		}
		if other := firstSegment(u); o.names[other] {
			list = append(list, obstacle{
				key:    other,
				reason: fmt.Sprintf("%s begins with the name of the API %s; choose another path, or add a host", u, other),
			})
		}
	}

	for _, other := range o.prefixes[c.Key] {
		if !c.OnlyURLs {
			list = append(list, obstacle{
				key:    other,
				reason: fmt.Sprintf("the API %s has a URL that begins with /%s; change that URL, or choose another name", other, c.Key),
				byName: true,
			})
		}
	}

	return slices.DeleteFunc(list, func(b obstacle) bool { return b.key == c.Key })
}

// Conflicts returns, for each change, the conflicts that would remain after all changes. It checks only native
// APIs, because its paths and messages use that format's keys.
func Conflicts(changes []Change, live []catalog.Summary) [][]config.Problem {
	after := newOccupants()
	changed := map[string]bool{}
	for _, c := range changes {
		changed[c.Key] = true
		if !c.Product && !c.Delete {
			after.add(c.Key, c.URLs, !c.OnlyURLs)
		}
	}
	for _, d := range live {
		if d.DeployedRevision != nil && !changed[d.Key] {
			after.add(d.Key, d.PublicURLs, usesName(&d))
		}
	}

	problems := make([][]config.Problem, len(changes))
	for i, c := range changes {
		for _, b := range after.obstacles(c) {
			switch {
			case !c.Native:
			case !b.byName:
				problems[i] = append(problems[i], config.Problem{Path: source.PathOf("apis", c.Key, "urls"), Message: b.reason})
			case !changed[b.key]: // otherwise it is reported for the API with the URL
				problems[i] = append(problems[i], config.Problem{Path: source.PathOf("apis", c.Key), Message: b.reason})
			}
		}
	}
	return problems
}

// enclosed counts, for each native API, the other APIs whose requests it would get if they were not deployed.
func enclosed(changes []Change) []int {
	within := map[string][]string{} // the APIs at or below each location
	for _, c := range changes {
		if c.Product || c.Delete {
			continue
		}
		urls := c.URLs
		if !c.OnlyURLs {
			urls = append([]string{"/" + c.Key}, urls...)
		}
		for _, u := range urls {
			for _, outer := range enclosing(u) {
				within[outer] = append(within[outer], c.Key)
			}
		}
	}

	counts := make([]int, len(changes))
	for i, c := range changes {
		others := map[string]bool{}
		for _, u := range c.URLs {
			for _, other := range within[strings.TrimSuffix(config.LocationOf(u), "/")] {
				others[other] = true
			}
		}
		delete(others, c.Key)
		if c.Native {
			counts[i] = len(others)
		}
	}
	return counts
}

// enclosing returns the locations, without a final slash, that match all requests for a URL.
func enclosing(url string) (locations []string) {
	location := strings.TrimSuffix(config.LocationOf(url), "/") + "/"
	host, _, _ := strings.Cut(location, "/")
	hosts := []string{"", host}
	for i, c := range host {
		if c == '.' {
			hosts = append(hosts, "*"+host[i:])
		}
	}

	for _, h := range slices.Compact(hosts) {
		for end := len(host); end < len(location); end++ {
			if location[end] == '/' {
				locations = append(locations, h+location[len(host):end])
			}
		}
	}
	return locations
}

// Order returns the indexes of the changes in the order in which to make them. An API that gives up a URL or its
// name comes before the API that takes it over, and a native product comes after the APIs, since it would
// otherwise warn that they are missing. A native API comes after the APIs whose URLs lie below its own, because it
// would serve their requests, without their authentication, until they are deployed. All other changes keep their
// order.
func Order(changes []Change, live []catalog.Summary) (order []int) {
	before := newOccupants()
	for _, d := range live {
		if d.DeployedRevision != nil {
			before.add(d.Key, d.PublicURLs, usesName(&d))
		}
	}

	remaining := make([]int, len(changes))
	pending := map[string]bool{}
	for i, c := range changes {
		remaining[i] = i
		pending[c.Key] = true
	}
	inner := enclosed(changes)
	// An outer API encloses more than those within it.
	slices.SortStableFunc(remaining, func(i, j int) int { return inner[i] - inner[j] })

	isAPI := func(i int) bool { return !changes[i].Product && !changes[i].Delete }
	ready := func(i int) bool {
		if c := changes[i]; c.Product && c.Native {
			return !slices.ContainsFunc(remaining, isAPI)
		}
		return !slices.ContainsFunc(before.obstacles(changes[i]), func(b obstacle) bool { return pending[b.key] })
	}

	for len(remaining) > 0 {
		next := max(0, slices.IndexFunc(remaining, ready))
		order = append(order, remaining[next])
		delete(pending, changes[remaining[next]].Key)
		remaining = slices.Delete(remaining, next, next+1)
	}
	return order
}

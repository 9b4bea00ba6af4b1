package config

import (
	"slices"
)

// MetadataPath is the well-known path of a protected resource's metadata (RFC 9728, 3). The resource's own path
// follows it.
const MetadataPath = "/.well-known/oauth-protected-resource"

// Resource describes an API as an OAuth protected resource, so that clients can discover where to log in.
type Resource struct {
	// URL identifies the resource, exactly as the author wrote it. MetadataURL is the URL that challenges refer to.
	URL, MetadataURL string
	// Mount is where the gateway serves the metadata. It applies to the same hosts as the API's URL that leads to the
	// resource, so it never changes which API the other requests to a host reach.
	Mount PublicURL
}

// Resource returns the API's protected resource, or nil.
func (a *API) Resource() *Resource {
	if a.Plugins.JWT == nil {
		return nil
	}
	return a.Plugins.JWT.Resource
}

// Mounts returns the URLs that the API occupies besides /{key}: its public URLs, followed by its resource metadata
// URL.
func (a *API) Mounts() []PublicURL {
	if r := a.Resource(); r != nil {
		return append(slices.Clip(a.PublicURLs), r.Mount)
	}
	return a.PublicURLs
}

// Scopes returns the sorted scopes that any of the API's requests can require.
func (a *API) Scopes() (scopes []string) {
	for i := range a.Endpoints {
		e := &a.Endpoints[i]
		if e.Closed {
			continue
		}
		if e.Access != nil {
			for _, way := range e.Access.Ways {
				scopes = append(scopes, way.Scopes...)
			}
		}
		for _, t := range e.Tools() {
			if !t.Closed {
				scopes = append(scopes, t.Scopes...)
			}
		}
	}

	slices.Sort(scopes)
	return slices.Compact(scopes)
}

// IssuerNames returns the iss claims that are accepted. An empty one stands for any issuer.
func (j *JWT) IssuerNames() (names []string) {
	if len(j.Providers) == 0 {
		return []string{j.Issuer}
	}
	for i := range j.Providers {
		names = append(names, j.Providers[i].Issuer)
	}
	return names
}

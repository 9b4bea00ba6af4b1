package plugin

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin/provider"
	"github.com/tollgate/tollgate/store/config"
)

// soleProvider is the step for a plain backend that is a model provider by all signs: the route sends it a key, and
// charges by the tokens in its responses. Apart from what could leak or break, everything passes as with any other
// backend.
type soleProvider struct {
	*httpProxy
	keys provider.Keys
}

// soleProviderKeys returns nil unless an endpoint needs a soleProvider.
func soleProviderKeys(api *config.API, endpoint *config.Endpoint) provider.Keys {
	cost, headers := endpoint.Plugins.UsageCost, endpoint.Plugins.Header
	countsTokens := func(s config.Settlement) bool {
		return strings.Contains(strings.ToLower(strings.Join(s.At, " ")), "token")
	}
	if !api.IsNative || cost == nil || headers == nil || !slices.ContainsFunc(cost.SettleFrom, countsTokens) {
		return nil
	}
	return provider.NewKeys(headers.RequestHeaders)
}

var shouldRetry = []byte("X-Should-Retry")

func (p soleProvider) Serve(e *Exchange) (responded bool, err error) {
	provider.AdaptRequest(&e.Upstream)
	if _, err := p.httpProxy.Serve(e); err != nil {
		return false, err
	}

	resp := &e.Response
	if resp.Status >= http.StatusBadRequest {
		provider.ReadError(resp, p.keys)
	}
	if provider.IsOverloaded(resp.Status) && provider.RequestedWait(resp.Fields, time.Now()) > time.Minute {
		resp.Set(shouldRetry, []byte("false"))
	}
	p.keys.RemoveFrom(resp)
	return true, nil
}

package native

import (
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

var backend = &Type{
	Kind:  Object,
	Name:  "backend",
	Want:  "a URL such as http://127.0.0.1:3000, a list of URLs, or a map",
	Short: []*Type{webURL, list(target, 1, config.MaxTargets)},
	expand: func(v source.Value) []source.Field {
		if isScalar(v) {
			return asField("url", v)
		}
		return asField("targets", v)
	},
	Fields: []Field{
		{Name: "url", Type: webURL, Help: "The backend. It gets its own path, followed by the rest of the request path."},
		{
			Name: "targets",
			Type: list(target, 1, config.MaxTargets),
			Help: "Several backends to balance across, instead of `url`.",
		},
		{
			Name:    "balance",
			Type:    oneOf(config.LeastRequests, config.RoundRobin, config.Hash, config.InOrder),
			Default: "`leastRequests`",
			Help: "How a target is chosen. " +
				"`inOrder` takes the first that serves the model, has budget left and is not backing off.",
		},
		{Name: "hashHeader", Type: header, Default: "the client's address", Help: "The header that `balance: hash` hashes."},
		{Name: "healthCheck", Type: healthCheck, Help: "Probe the targets, and skip those that fail."},
		{
			Name:    "timeout",
			Type:    millis(reader.MinTimeoutMillis, reader.MaxTimeoutMillis),
			Default: "`--upstream-timeout`",
			Help:    "How long to wait for the backend's response.",
		},
		{
			Name:    "retries",
			Type:    integer(0, reader.MaxRetries),
			Default: "`0`",
			Help:    "How often to retry a request that gets no usable response.",
		},
		{
			Name:    "retryOn",
			Type:    list(errStatus, 1, 200),
			Default: "`[502, 503, 504]`",
			Help:    "The statuses that trigger a retry.",
		},
		{
			Name:    "protocol",
			Type:    oneOf(config.HTTP1, config.H2, config.H2C),
			Default: "`http1`",
			Help:    "`h2` is HTTP/2 over TLS, and `h2c` is HTTP/2 without it. gRPC needs one of the two.",
		},
		{
			Name: "maxRequestBody",
			Type: &Type{Kind: Size, Min: 1, Max: reader.MaxRequestBody},
			Help: "The largest request body. The node's own limit applies too.",
		},
		{
			Name:    "preserveHost",
			Type:    boolean,
			Default: "`false`",
			Help:    "Send the client's `Host` header instead of the backend's host.",
		},
		{
			Name:    "host",
			Type:    fixedHost.or(none),
			Level:   level8,
			Default: "the URL's host",
			Help: "A fixed `Host` header for requests and health checks. " +
				"Setting `Host` in `requestHeaders` does the same.",
		},
		{
			Name:    "serverName",
			Type:    serverName.or(none),
			Level:   level8,
			Default: "the URL's host",
			Help: "The name to send to https backends in the TLS handshake (SNI), " +
				"and to expect in their certificates.",
		},
		{
			Name:    "rewriteRedirects",
			Type:    boolean,
			Default: "`true`",
			Help:    "Rewrite `Location` headers that point at the backend, so that they point at the gateway.",
		},
		{Name: "caCertificate", Type: pemText, Default: "the node's roots", Help: "The CAs to trust for https backends."},
		{
			Name: "clientCertificate",
			Type: &Type{Kind: Object, Name: "clientCertificate", Want: "a map with certificate and key", Fields: []Field{
				{Name: "certificate", Type: pemText, Required: true, Help: "The certificate, followed by any intermediates."},
				{
					Name:     "key",
					Type:     secret,
					Required: true,
					Help: "The private key in PEM, without a passphrase, or `${secret:NAME}`. " +
						"Exports mask a literal key.",
				},
			}},
			Help: "The certificate to present to https backends.",
		},
	},
}

var target = &Type{
	Kind:   Object,
	Name:   "target",
	Want:   "a URL or a map with at least url",
	Short:  []*Type{webURL},
	expand: scalarAs("url"),
	Fields: []Field{
		{Name: "url", Type: webURL, Required: true, Help: "The backend."},
		{
			Name:    "weight",
			Type:    integer(0, reader.MaxWeight),
			Default: "`1`",
			Help:    "The target's relative share of requests. With 0, it gets no new ones.",
		},
		{
			Name:    "name",
			Type:    targetName,
			Default: "the host and port",
			Help:    "Identifies the target in metrics and logs. Required with `limits`.",
		},
		{
			Name: "models",
			Type: &Type{
				Kind:  Map,
				Elem:  text,
				Min:   1,
				Max:   reader.MaxModels,
				Short: []*Type{list(&Type{Want: "a model name"}, 1, reader.MaxModels)},
				Want:  "a model name, a list of them, or a map",
			},
			Default: "all",
			Help: "The models that the target serves. Names may contain `*`. " +
				"In a map, the value is the provider's name for the model, and `\"\"` keeps the name.",
		},
		{
			Name: "limits",
			Type: list(targetLimit, 1, config.MaxQuotaLimits),
			Help: "Cluster-wide spending caps, which never fail open. " +
				"An API's targets with the same `name` share them.",
		},
		{
			Name: "requestHeaders",
			Type: &Type{Kind: Map, Elem: targetHeader, Min: 1, Max: reader.MaxHeaders, Want: headers.Want, Credential: true},
			Help: "Headers for this target only. Exports mask values without `${secret:NAME}`.",
		},
	},
}

var (
	targetName = &Type{
		Want:    "a name of 1 to 64 letters, digits and ._- that begins with a letter or digit",
		Pattern: targetNamePattern,
	}
	targetHeader = &Type{Secret: true}
	fixedHost    = &Type{Want: "a host such as shop.internal or shop.internal:8080"}
	serverName   = &Type{Want: "a host name such as shop.internal"}
)

var targetLimit = &Type{
	Kind:   Object,
	Name:   "targetLimit",
	Want:   "a limit such as 1000/day, or a map with max and per",
	Short:  rateForm,
	expand: expandRate,
	Fields: []Field{
		{Name: "max", Type: maximum, Required: true, Help: "The units or dollars per window, across all customers."},
		{Name: "per", Type: window, Required: true, Help: "The window."},
		*limits.Elem.field("timeZone"),
		*limits.Elem.field("alertAt"),
		{
			Name:    "wait",
			Type:    waitTime,
			Level:   level8,
			Default: "`0s`, or `llm.wait` for dollars",
			Help:    "Hold a request for up to this long if the cap will have its units by then.",
		},
	},
}

var checkPath = &Type{Want: "a path such as /healthz", Pattern: `/.*`}

var healthCheck = &Type{
	Kind:   Object,
	Name:   "healthCheck",
	Want:   "a path such as /healthz, or a map",
	Short:  []*Type{checkPath},
	expand: scalarAs("path"),
	Fields: []Field{
		{Name: "path", Type: checkPath, Help: "The full path to GET. A status from 200 to 399 is healthy."},
		{Name: "grpc", Type: boolean, Default: "`false`", Help: "Use the gRPC health service instead of `path`."},
		{Name: "service", Type: text, Default: "the whole server", Help: "The gRPC service to ask about."},
		{Name: "interval", Type: seconds(1, reader.MaxCheckSeconds), Default: "`10s`", Help: "The time between checks."},
		{
			Name:    "timeout",
			Type:    millis(reader.MinCheckMillis, reader.MaxCheckMillis),
			Default: "`2s`",
			Help:    "The timeout of one check.",
		},
	},
}

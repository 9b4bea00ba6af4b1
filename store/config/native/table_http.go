package native

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

var headerEdits = &Type{Kind: Map, Elem: headerEdit, Max: reader.MaxHeaders, Want: headers.Want}

var requestHeaders = &Type{Kind: Map, Elem: headerEdit, Max: reader.MaxHeaders, Want: headers.Want, Credential: true}

var headerEdit = &Type{
	Kind:  Object,
	Name:  "header",
	Want:  "a string, or a map with remove, ifAbsent or ifPresent",
	Short: []*Type{text},
	Fields: []Field{
		{
			Name:    "remove",
			Type:    boolean,
			Default: "`false`",
			Help:    "Remove the header that the client or backend sent. Can't be combined with the other keys.",
		},
		{Name: "ifAbsent", Type: text, Help: "The value to set if the message lacks the header."},
		{Name: "ifPresent", Type: text, Help: "The value that replaces the header if the message has it."},
	},
}

var origins = list(&Type{Want: `an origin such as https://app.example or "*"`}, 1, 0)

var cors = &Type{
	Kind:   Object,
	Name:   "cors",
	Want:   "an origin, a list of origins, or a map",
	Short:  []*Type{origins},
	expand: func(v source.Value) []source.Field { return asField("origins", v) },
	Fields: []Field{
		{Name: "origins", Type: origins, Required: true, Help: "The allowed origins."},
		{Name: "methods", Type: list(&Type{Want: "a method"}, 1, 0), Default: "all", Help: "The allowed methods."},
		{Name: "headers", Type: list(header, 0, 0), Default: "all", Help: "The allowed request headers."},
		{
			Name:    "exposeHeaders",
			Type:    list(header, 0, 0),
			Default: "the RateLimit headers and those that the backend exposes",
			Help:    "The response headers that scripts may read. Replaces the backend's list.",
		},
		{
			Name:    "maxAge",
			Type:    seconds(0, config.MaxCORSAge),
			Default: "`0s`",
			Help:    "How long browsers may cache a preflight response.",
		},
		{
			Name:    "credentials",
			Type:    boolean,
			Default: "`false`",
			Help:    "Allow cookies and other credentials. Needs `methods` and `headers`, and no list may contain `*`.",
		},
	},
}

func responseFields(defaultStatus string) []Field {
	return []Field{
		{Name: "status", Type: status, Default: defaultStatus, Help: "The HTTP status."},
		{Name: "headers", Type: headers, Help: "The response headers."},
		{Name: "body", Type: body, Help: "The response body. A map or list is sent as JSON."},
	}
}

var respond = &Type{
	Kind:   Object,
	Name:   "respond",
	Want:   "a map with status, headers and body",
	Fields: responseFields("`200`"),
}

var maintenance = &Type{
	Kind:   Object,
	Name:   "maintenance",
	Want:   "true, false or a map",
	Short:  []*Type{boolean},
	expand: scalarAs("enabled"),
	Fields: append(responseFields("`503`"), Field{
		Name:    "enabled",
		Type:    boolean,
		Default: "`true`",
		Help:    "Set to `false` to keep the response for later.",
	}),
}

var errorFormats = oneOf(config.ErrorsProblem, config.ErrorsToast)

var errorFormat = &Type{
	Kind:   Object,
	Name:   "errors",
	Want:   "problem, toast or a map",
	Short:  []*Type{errorFormats},
	expand: scalarAs("format"),
	Fields: []Field{
		{
			Name:    "format",
			Type:    errorFormats,
			Default: "`problem`",
			Help: "`problem` means RFC 9457 bodies and HTTP 429 for error 20004. " +
				"`toast` means the bodies and statuses of the TOAST format.",
		},
		{
			Name: "body",
			Type: body,
			Help: "A JSON template that replaces `format`. Its strings may contain `{" +
				strings.Join(config.ErrorValues, "}`, `{") + "}`.",
		},
		{
			Name: "statuses",
			Type: &Type{Kind: Map, Elem: errStatus, Pattern: `[0-9]{5}`, Want: "a map from error codes to HTTP statuses"},
			Help: "Overrides the HTTP status of individual errors.",
		},
	},
}

var validate = &Type{
	Kind:  Object,
	Name:  "validate",
	Want:  "true, false, report or a map",
	Short: []*Type{boolean, oneOf(config.ValidateReport)},
	expand: func(v source.Value) []source.Field {
		switch s := spelledAs(v); {
		case s == config.ValidateReport:
			return asField("mode", v)
		case slices.Contains(trueWords, s) || slices.Contains(falseWords, s):
			return append(asField("body", v), asField("parameters", v)...)
		}
		return nil
	},
	Fields: []Field{
		{Name: "body", Type: boolean, Default: "`true`", Help: "Check request bodies."},
		{
			Name:    "parameters",
			Type:    boolean,
			Default: "`true`",
			Help:    "Check the parameters in the path, query, headers and cookies.",
		},
		{
			Name:    "mode",
			Type:    oneOf(reject, config.ValidateReport, config.ValidateRefuse),
			Default: "`reject`",
			Help:    "`report` counts and logs invalid requests, but lets them pass. `refuse` is the same as `reject`.",
		},
		{
			Name:    "largeBodies",
			Type:    oneOf(reject, config.LargePass, config.LargeRefuse),
			Default: "`reject`",
			Help: "What to do with a body that can't be checked because it exceeds `--body-buffer` or is " +
				"compressed other than with gzip.",
		},
	},
}

var rewrite = &Type{Kind: Object, Name: "rewrite", Want: "a map with from and to", Fields: []Field{
	{
		Name:     "from",
		Type:     text,
		Required: true,
		Help:     "A regular expression for the whole path after the API's URL, in which `{name}` captures a segment.",
	},
	{
		Name:     "to",
		Type:     text,
		Required: true,
		Help:     "The new path, in which `{name}` and `%1` to `%9` insert what was captured.",
	},
}}

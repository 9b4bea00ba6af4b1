package config

import "strings"

// Contract describes the valid requests for an endpoint. An endpoint has one only if the VALIDATE plugin
// applies to it. Schemas are given as indexes into API.Schemas.
type Contract struct {
	Parameters []Parameter `json:",omitempty"`
	// Query, if not nil, describes the entire query string as a single value.
	Query *BodyContract `json:",omitempty"`
	// Body is nil if the document does not describe a request body.
	Body *BodyContract `json:",omitempty"`
}

// Parameter describes a request value outside the body.
type Parameter struct {
	Name string
	// In is InPath, InQuery, InHeader or InCookie.
	In       string
	Required bool
	Form
	// Empty allows a query parameter without a value.
	Empty bool
	// Schema is the schema that the value must match.
	Schema int
}

// Form describes how a list or object is serialized as a string.
type Form struct {
	// Style is one of the Style constants. Explode has its OpenAPI meaning.
	Style   string
	Explode bool
}

// Parameter locations.
const (
	InPath   = "path"
	InQuery  = "query"
	InHeader = "header"
	InCookie = "cookie"
	// InQuerystring is the entire query string (OpenAPI 3.2), which becomes Contract.Query.
	InQuerystring = "querystring"
)

// Parameter styles: the OpenAPI 3 styles, plus Swagger 2.0's tsv and JSON-encoded values.
const (
	StyleSimple = "simple"
	StyleLabel  = "label"
	StyleMatrix = "matrix"
	StyleForm   = "form"
	StyleSpaces = "spaceDelimited"
	StylePipes  = "pipeDelimited"
	StyleDeep   = "deepObject"
	StyleTabs   = "tabs"
	StyleJSON   = "json"
	StyleCookie = "cookie" // like form, but for cookies
)

// BodyContract describes a valid request body.
type BodyContract struct {
	Required bool
	// Content lists the accepted media types. If it is empty, any type is accepted.
	Content []Content
}

// Content describes a body of one media type.
type Content struct {
	// Type is lowercase, has no parameters, and may be a range such as "text/*".
	Type string
	// Schema is the schema that the body must match, or NoSchema.
	Schema int
	// Forms describes the form fields that use a list encoding other than repeating the field name.
	Forms map[string]Form `json:",omitempty"`
}

// NoSchema is the schema index that matches any value.
const NoSchema = -1

// IsJSON reports whether a media type denotes a single JSON value.
func IsJSON(mediaType string) bool {
	return mediaType == "application/json" || mediaType == "text/json" || strings.HasSuffix(mediaType, "+json")
}

// FormType is the media type of URL-encoded forms.
const FormType = "application/x-www-form-urlencoded"

// Validate configures the VALIDATE plugin, which checks requests against the OpenAPI document.
type Validate struct {
	// Body and Parameters select what to validate. Both default to true.
	Body       *bool `json:"body,omitempty"`
	Parameters *bool `json:"parameters,omitempty"`
	// Mode is ValidateRefuse (the default) or ValidateReport.
	Mode string `json:"mode,omitempty"`
	// LargeBodies is LargeRefuse (the default) or LargePass.
	LargeBodies string `json:"largeBodies,omitempty"`
}

// Values of Validate.Mode.
const (
	ValidateRefuse = "refuse"
	ValidateReport = "report" // only count and log validation errors
)

// Values of Validate.LargeBodies.
const (
	LargeRefuse = "refuse"
	LargePass   = "pass"
)

// ChecksBody reports whether request bodies are validated.
func (v *Validate) ChecksBody() bool { return v.Body == nil || *v.Body }

// ChecksParameters reports whether request parameters are validated.
func (v *Validate) ChecksParameters() bool { return v.Parameters == nil || *v.Parameters }

// Validate returns the VALIDATE configuration for an endpoint, or nil if nothing is validated.
func (a *API) Validate(e *Endpoint) *Validate {
	v := e.Plugins.Validate
	if v == nil {
		v = a.Plugins.Validate
	}
	if v == nil || (!v.ChecksBody() && !v.ChecksParameters()) {
		return nil
	}
	return v
}

// SchemaFault explains why a schema, or part of one, cannot be used.
type SchemaFault struct {
	// Schema is an index into API.Schemas, and Pointer is the location within that schema.
	Schema  int
	Pointer []string
	Message string
	// Skipped means that the schema is still used, without this part.
	Skipped bool
}

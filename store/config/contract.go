package config

import "strings"

// Contract says which requests an endpoint takes, as the document describes them. Only endpoints
// that VALIDATE acts on have one. Schemas are numbers of Domain.Schemas.
type Contract struct {
	Parameters []Parameter `json:",omitempty"`
	// Query is what the whole query must be, which is one value then; nil: it is not described so.
	Query *BodyContract `json:",omitempty"`
	// Body is nil if the document says nothing about a body.
	Body *BodyContract `json:",omitempty"`
}

// Parameter is a value that stands outside the body.
type Parameter struct {
	Name string
	// In is InPath, InQuery, InHeader or InCookie.
	In       string
	Required bool
	Form
	// Empty lets a parameter of the query stand without a value.
	Empty bool
	// Schema is what the value must be.
	Schema int
}

// Form says how a text spells a list or an object.
type Form struct {
	// Style is one of the styles below; Explode is as in OpenAPI.
	Style   string
	Explode bool
}

// Places of parameters.
const (
	InPath   = "path"
	InQuery  = "query"
	InHeader = "header"
	InCookie = "cookie"
	// InQuerystring is the whole query (OpenAPI 3.2), which becomes Contract.Query.
	InQuerystring = "querystring"
)

// Styles of parameters: those of OpenAPI 3, what Swagger 2.0 calls tsv, and JSON texts.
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
	StyleCookie = "cookie" // as form, for cookies
)

// BodyContract is what the body of a request must be.
type BodyContract struct {
	Required bool
	// Content has the media types that the endpoint takes; empty: any.
	Content []Content
}

// Content is a media type of a body.
type Content struct {
	// Type is in lower case and without parameters, and may be a range such as "text/*".
	Type string
	// Schema is what the body must be; NoSchema: anything.
	Schema int
	// Forms say how the fields of a form spell lists, if not by repeating the name.
	Forms map[string]Form `json:",omitempty"`
}

// NoSchema stands for a schema that everything matches.
const NoSchema = -1

// IsJSON tells whether a body of a media type is one JSON text.
func IsJSON(mediaType string) bool {
	return mediaType == "application/json" || mediaType == "text/json" || strings.HasSuffix(mediaType, "+json")
}

// FormType is the media type of forms that have no files.
const FormType = "application/x-www-form-urlencoded"

// Validate has requests checked against the document (plugin VALIDATE). Ours.
type Validate struct {
	// Body and Parameters say what is checked; nil means true.
	Body       *bool `json:"body,omitempty"`
	Parameters *bool `json:"parameters,omitempty"`
	// Mode is ValidateRefuse or ValidateReport; empty means the first.
	Mode string `json:"mode,omitempty"`
	// LargeBodies is LargeRefuse or LargePass; empty means the first.
	LargeBodies string `json:"largeBodies,omitempty"`
}

// Values of Validate.Mode.
const (
	ValidateRefuse = "refuse"
	ValidateReport = "report" // counts and logs mistakes
)

// Values of Validate.LargeBodies.
const (
	LargeRefuse = "refuse"
	LargePass   = "pass"
)

// ChecksBody and ChecksParameters say what is checked.
func (v *Validate) ChecksBody() bool { return v.Body == nil || *v.Body }

func (v *Validate) ChecksParameters() bool { return v.Parameters == nil || *v.Parameters }

// Validate is the plugin that acts on the requests of an endpoint; nil: none does.
func (d *Domain) Validate(e *Endpoint) *Validate {
	v := e.Plugins.Validate
	if v == nil {
		v = d.Plugins.Validate
	}
	if v == nil || !v.ChecksBody() && !v.ChecksParameters() {
		return nil
	}
	return v
}

// SchemaFault is why a schema cannot be used, or not as a whole.
type SchemaFault struct {
	// Schema is the number of the schema, and Pointer leads to the place in it.
	Schema  int
	Pointer []string
	Message string
	// Skipped: the schema is used without this part.
	Skipped bool
}

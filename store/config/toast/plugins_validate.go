package toast

import "github.com/tollgate/tollgate/store/config"

var validateFields = []Field{
	{Name: "body", Kind: Boolean, Default: "true", Help: "whether bodies are checked"},
	{Name: "parameters", Kind: Boolean, Default: "true", Help: "whether parameters in path, query, headers and cookies are checked"},
	{Name: "mode", Kind: Word, Words: []string{config.ValidateRefuse, config.ValidateReport}, Default: config.ValidateRefuse, Help: "`report`: requests with a mistake pass; [a metric and the access log](validate.md#an-api-that-has-clients-already) tell of them"},
	{Name: "largeBodies", Kind: Word, Words: []string{config.LargeRefuse, config.LargePass}, Default: config.LargeRefuse, Help: "what happens to JSON and forms that are longer than `--body-buffer`, or compressed other than with gzip: nothing can check them"},
}

func readValidate(o *object) *config.Validate {
	o.p.needs = max(o.p.needs, 4) // members before do not know the plugin
	v := &config.Validate{
		Mode:        o.oneOf("mode", config.ValidateRefuse, config.ValidateReport),
		LargeBodies: o.oneOf("largeBodies", config.LargeRefuse, config.LargePass),
	}
	if o.has("body") {
		on := o.boolean("body", false, "true (bodies are checked) or false")
		v.Body = &on
	}
	if o.has("parameters") {
		on := o.boolean("parameters", false, "true (parameters are checked) or false")
		v.Parameters = &on
	}
	return v
}

package toast

import (
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// PluginUse is a plugin at the place where a document has it.
type PluginUse struct {
	// Plugin is the name of the plugin. The domain always has HTTP_PROXY, so its optional
	// fields stand here in its place, such as "HTTP_PROXY.timeoutMillis".
	Plugin string
	// Endpoint is the ID of the endpoint, empty for the domain.
	Endpoint string
}

// PluginsOf lists the plugins of a stored document, in document order. An unreadable document
// has none.
func PluginsOf(stored []byte) (list []PluginUse) {
	text, _, err := source.ReadText(stored)
	if err != nil {
		return nil
	}
	root := source.Value{Raw: text}
	for _, v := range source.Find([]source.Value{root}, []string{source.Extension}, []string{"plugins"}, nil) {
		if v.Path.Key != config.PluginHTTPProxy {
			list = append(list, PluginUse{Plugin: strings.Clone(v.Path.Key)})
			continue
		}
		for _, field := range source.Find([]source.Value{v}, nil) {
			if name := field.Path.Key; name != "url" && name != "targets" {
				list = append(list, PluginUse{Plugin: config.PluginHTTPProxy + "." + strings.Clone(name)})
			}
		}
	}
	for _, v := range source.Find([]source.Value{root}, []string{"paths"}, nil, nil, []string{source.Extension}, []string{"plugins"}, nil) {
		operation := v.Path.Parent.Parent.Parent
		if method := strings.ToUpper(operation.Key); isMethod(method) {
			list = append(list, PluginUse{Plugin: strings.Clone(v.Path.Key), Endpoint: method + " " + operation.Parent.Key})
		}
	}
	return list
}

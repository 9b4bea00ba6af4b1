package plugin

import "github.com/tollgate/tollgate/store/catalog"

// maintenance is the plugin MAINTENANCE: all calls of the domain get the same response.
type maintenance struct{ *mock }

func buildMaintenance(d *catalog.Domain) (Step, error) {
	m := d.Plugins.Maintenance
	if m == nil || !m.IsUse {
		return nil, nil
	}
	return maintenance{newMock(&m.Response)}, nil
}

// Explain implements Step.
func (m maintenance) Explain(*Exchange) Finding {
	return respond(m.mock, "isUse is true: every call of the domain is answered so")
}

package plugin

import (
	"fmt"
	"net/netip"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/store/config"
)

// ipacl implements the IPACL plugin, which allows or denies clients by address. It honors X-Forwarded-For only
// from trusted proxies, because any client can send that header.
type ipacl struct {
	permit bool
	list   subnet.List
}

func buildIPACL(api *config.API) (Step, error) {
	from := api.Plugins.IPACL
	if from == nil {
		return nil, nil
	}

	all := make([]netip.Prefix, 0, len(from.IPList))
	for _, entry := range from.IPList {
		p, err := subnet.Parse(entry.IP)
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return &ipacl{from.Allow, subnet.NewList(all)}, nil
}

func (a *ipacl) Serve(e *Exchange) (responded bool, err error) {
	// Both allow lists and deny lists reject an unknown address.
	if _, listed := a.list.Find(e.Client); listed != a.permit || !e.Client.IsValid() {
		return false, apierror.AddressNotAllowed
	}
	return false, nil
}

func (a *ipacl) Explain(e *Exchange) Finding {
	if !e.Client.IsValid() {
		return unknown("the result depends on the client address, which was not given")
	}

	where := fmt.Sprintf("%v is not in the list", e.Client)
	within, listed := a.list.Find(e.Client)
	if listed {
		where = fmt.Sprintf("%v is in %v", e.Client, within)
	}
	if a.permit {
		where += ", and only listed addresses are allowed"
	} else {
		where += ", and listed addresses are denied"
	}

	if listed != a.permit {
		return reject(apierror.AddressNotAllowed, where)
	}
	return pass(where)
}

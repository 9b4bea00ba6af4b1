package plugin

import (
	"fmt"
	"net/netip"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/store/catalog"
)

// ipacl is the plugin IPACL: the address of the client decides who may call. It believes
// X-Forwarded-For only from trusted proxies, because any client can send this header.
type ipacl struct {
	permit bool
	list   subnet.List
}

func buildIPACL(d *catalog.Domain) (Step, error) {
	from := d.Plugins.IPACL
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
	return &ipacl{from.IsPermit, subnet.NewList(all)}, nil
}

func (a *ipacl) Serve(c *Exchange) (responded bool, err error) {
	// An unknown address is refused by allow lists and by deny lists.
	if _, listed := a.list.Find(c.Client); listed != a.permit || !c.Client.IsValid() {
		return false, apierror.AddressNotAllowed
	}
	return false, nil
}

func (a *ipacl) Explain(c *Exchange) Finding {
	if !c.Client.IsValid() {
		return unknown("no client address was given; it decides")
	}
	where := fmt.Sprintf("%v is not in the list", c.Client)
	within, listed := a.list.Find(c.Client)
	if listed {
		where = fmt.Sprintf("%v is in %v", c.Client, within)
	}
	if a.permit {
		where += ", and only what is listed may call"
	} else {
		where += ", and all but what is listed may call"
	}
	if listed != a.permit {
		return reject(apierror.AddressNotAllowed, where)
	}
	return pass(where)
}

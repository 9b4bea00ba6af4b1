package main

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) productsCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "products",
		Short: "List the products (APIs with common consumers and quotas)",
		Long: "List the products: sets of APIs with consumers, keys and quotas of their own. The commands for domains take the\n" +
			"key of a product, too, such as import, deploy, revisions, consumers, quota and delete.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.ProductsPath}, showProducts)
		},
	}
	f.add(cmd)
	return cmd
}

func showProducts(response []byte, out *bytes.Buffer) error {
	var list []api.Product
	if err := read(response, &list); err != nil {
		return err
	}
	if len(list) == 0 {
		out.WriteString("There are no products yet; `tollgate import FILE` makes one of a document with `product: KEY`.\n")
		return nil
	}
	rows := make([][]string, len(list))
	for i, p := range list {
		deployed := ""
		if p.DeployedRevision != nil {
			deployed = strconv.FormatUint(*p.DeployedRevision, 10)
		}
		rows[i] = []string{p.Key, p.Name, strconv.FormatUint(p.DraftRevision, 10), deployed, strings.Join(p.APIs, " ")}
	}
	if err := cli.Table(out, "KEY|NAME|DRAFT|DEPLOYED|APIS", rows); err != nil {
		return err
	}
	between := "\n"
	for _, p := range list {
		missing := slices.DeleteFunc(slices.Clone(p.APIs), func(key string) bool { return strings.Contains(key, "*") || slices.Contains(p.Domains, key) })
		if len(missing) > 0 {
			fmt.Fprintf(out, "%s%s names APIs that do not exist: %s\n", between, cli.Cell(p.Key), strings.Join(missing, ", "))
			between = ""
		}
	}
	return nil
}

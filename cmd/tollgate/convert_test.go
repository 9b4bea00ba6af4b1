package main

import (
	"path/filepath"
	"slices"
	"testing"
)

func TestConvertKong(t *testing.T) {
	t.Parallel()
	p := newProject(t, "")
	const file = `_format_version: "3.0"
consumers: [{username: kim, keyauth_credentials: [{key: an-invented-key-17}]}]
services:
- {name: shop, url: 'http://10.0.0.5', routes: [{paths: [/shop/]}], plugins: [{name: key-auth}]}
- {name: admin, url: 'http://10.0.0.6', routes: [{name: admin, paths: [/admin/]}], plugins: [{name: basic-auth}]}
`
	p.write("kong.yaml", file)
	wrote := func(want ...string) {
		t.Helper()
		got, _ := filepath.Glob(filepath.Join(p.dir, "out", "*"))
		for i := range got {
			got[i] = filepath.Base(got[i])
		}
		if !slices.Equal(got, want) {
			t.Errorf("the files are %v, want %v", got, want)
		}
	}
	const convert = "convert @/kong.yaml --host api.example --output @/out"
	p.output(convert+" --strict --without basic-auth", 0, "2 APIs, 1 consumer", "tollgate apply -f out", "tollgate consumers import customers out/customers.csv")
	wrote("admin.yaml", "customers.csv", "customers.yaml", "report.txt", "shop.yaml")
	p.output(convert, 1, "--force")

	// The earlier conversion's admin.yaml would serve the route that is now closed.
	p.write("out/mine.yaml", "apis: {}\n")
	p.output(convert+" --force", 0, "These URLs now respond with HTTP 503:\n- https://api.example/admin/**\n    route admin: the basic-auth plugin",
		"first run: tollgate delete admin\n")
	wrote("customers.csv", "customers.yaml", "mine.yaml", "not-converted.yaml", "report.txt", "shop.yaml")
	p.output(convert+" --force --strict", 1, "--strict: some routes are closed")

	p.write("kong.yaml", file+"plugins: [{name: oauth2}]\n")
	p.output(convert+" --force", 1, "has no route that could be converted")
	p.output(convert+" --product a/b", 2, "invalid --product")
}

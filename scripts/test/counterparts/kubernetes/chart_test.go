package kubernetes

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/lint"
	"helm.sh/helm/v4/pkg/chart/v2/lint/support"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"

	"github.com/tollgate/tollgate/node"
)

const directory = "../../../kubernetes/"

var update = flag.Bool("update", false, "write the manifests that the chart makes")

// values holds overrides of the chart's values.yaml.
type values = map[string]any

// render is the equivalent of `helm template`.
func render(release string, set values) (map[string]string, error) {
	chart, err := loader.Load(directory + "chart")
	if err != nil {
		return nil, err
	}
	all, err := util.ToRenderValues(chart, set, common.ReleaseOptions{Name: release, Namespace: "default", IsInstall: true}, common.DefaultCapabilities)
	if err != nil {
		return nil, err
	}
	return engine.Render(chart, all)
}

// template returns the output of the named templates, in order.
func template(t *testing.T, release string, set values, names ...string) string {
	t.Helper()
	rendered, err := render(release, set)
	if err != nil {
		t.Fatal(err)
	}
	var parts []string
	for _, name := range names {
		parts = append(parts, strings.TrimSpace(rendered["tollgate/templates/"+name+".yaml"])+"\n")
	}
	return strings.Join(parts, "---\n")
}

var gateway = []string{"services", "budget", "nodes"}

// TestPlain checks that the kubectl manifests match the chart's default output, apart from their handwritten
// header comments.
func TestPlain(t *testing.T) {
	for file, want := range map[string]string{
		"tollgate.yaml":       template(t, "tollgate", nil, gateway...),
		"servicemonitor.yaml": template(t, "tollgate", values{"serviceMonitor": values{"enabled": true}}, "servicemonitor"),
		"documents.yaml":      template(t, "tollgate", values{"documents": values{"configMap": "apis"}}, "documents"),
	} {
		raw, err := os.ReadFile(directory + file)
		if err != nil {
			t.Fatal(err)
		}
		comment, _, _ := strings.Cut(string(raw), "apiVersion:")
		want = comment + want
		if want == string(raw) {
			continue
		}
		if !*update {
			t.Errorf("%s differs from the chart: `go -C scripts/test/counterparts test ./kubernetes -update` writes it", file)
		} else if err := os.WriteFile(directory+file, []byte(want), 0o644); err != nil {
			t.Error(err)
		}
	}
}

// TestChart checks that `helm lint` passes, and that the chart's output with all values set passes the manifest
// tests.
func TestChart(t *testing.T) {
	all := values{
		"replicas": 5, "image": "registry.example/tollgate:1.2", "secret": "keys", "stopSeconds": 90,
		"storage": values{"size": "20Gi", "className": "fast"}, "resources": values{"limits": values{"memory": "4Gi"}},
		"settings": values{"lame-duck": "30s", "trusted-proxies": "10.0.0.0/8,fd00::/8", "h2c": true, "max-calls-per-client": 1000000,
			"acme-email": "ops@shop.example", "http-listen": ":8080", "ratelimit-listen": "0.0.0.0:8081", "ratelimit-http": "[::]:8082",
			"region": "eu", "link-listen": ":9443", "link": "us=https://us.example:9443,ap=https://ap.example:9443"},
		"tls": values{"secret": "certificate"}, "service": values{"type": "LoadBalancer", "annotations": values{"a/b": "c"}, "externalTrafficPolicy": "Local"},
		"ingress":        values{"enabled": true, "className": "nginx", "hosts": []any{"api.example", "shop.example"}, "tlsSecret": "web"},
		"httpRoute":      values{"enabled": true, "parentRefs": []any{values{"name": "front"}}, "hostnames": []any{"api.example"}},
		"serviceMonitor": values{"enabled": true, "labels": values{"release": "prometheus"}}, "documents": values{"configMap": "apis", "prune": true},
		"pod":       values{"nodeSelector": values{"disk": "ssd"}, "tolerations": []any{values{"key": "gateway"}}, "securityContext": values{}, "enableServiceLinks": false, "terminationGracePeriodSeconds": 99},
		"podLabels": values{"team": "api"}, "podAnnotations": values{"scrape": "true"},
	}
	for name, set := range map[string]values{"default": {}, "one node": {"replicas": 1}, "all": all} {
		t.Run(name, func(t *testing.T) {
			for _, m := range lint.RunAll(directory+"chart", set, "default").Messages {
				if m.Severity > support.InfoSev {
					t.Errorf("helm lint: %v", m)
				}
			}
			checkManifests(t, template(t, "front", set, gateway...))
		})
	}
	set, services := read(t, template(t, "front", all, gateway...))
	env := map[string]string{}
	for _, v := range set.Spec.Template.Spec.Containers[0].Env {
		env[v.Name] = v.Value
	}
	for name, want := range map[string]string{
		"TOLLGATE_JOIN":            "https://front-0.front-nodes:9001,https://front-1.front-nodes:9001,https://front-2.front-nodes:9001",
		"TOLLGATE_LAME_DUCK":       "30s",
		"TOLLGATE_TRUSTED_PROXIES": "10.0.0.0/8,fd00::/8", "TOLLGATE_H2C": "true", "TOLLGATE_MAX_CALLS_PER_CLIENT": "1000000",
	} {
		if env[name] != want {
			t.Errorf("%s is %q, want %q", name, env[name], want)
		}
	}
	pod := set.Spec.Template
	if pod.Spec.SecurityContext == nil || pod.Spec.SecurityContext.RunAsUser != nil || pod.Labels["team"] != "api" || pod.Annotations["scrape"] != "true" {
		t.Errorf("the pod has %+v and %+v", pod.ObjectMeta, pod.Spec.SecurityContext)
	}
	if s := services["front"].Spec; s.ExternalTrafficPolicy != corev1.ServiceExternalTrafficPolicyLocal || !slices.Equal(portsOf(services["front"]), []int32{443, 80}) {
		t.Errorf("clients call %+v", s)
	}
	if s := services["front-ratelimit"]; s == nil || s.Spec.Type != "" || !slices.Equal(portsOf(s), []int32{8081, 8082}) {
		t.Errorf("Envoy calls %+v", s)
	}
	if s := services["front-links"]; s == nil || s.Spec.Type != corev1.ServiceTypeLoadBalancer || !slices.Equal(portsOf(s), []int32{9443}) {
		t.Errorf("other regions call %+v", s)
	}
	if monitor := template(t, "front", all, "servicemonitor"); !strings.Contains(monitor, `, release: "prometheus"}`) {
		t.Errorf("Prometheus does not find\n%s", monitor)
	}
	if *set.Spec.Replicas != 5 || set.Spec.Template.Spec.NodeSelector["disk"] != "ssd" || *set.Spec.VolumeClaimTemplates[0].Spec.StorageClassName != "fast" {
		t.Errorf("a value has no effect: %+v", set.Spec)
	}
	var ingress networkingv1.Ingress
	if err := yaml.UnmarshalStrict([]byte(template(t, "front", all, "ingress")), &ingress); err != nil || len(ingress.Spec.Rules) != 2 || ingress.Spec.Rules[1].HTTP.Paths[0].Backend.Service.Port.Name != "https" {
		t.Errorf("the Ingress is %+v, %v", ingress.Spec, err)
	}
	if route := template(t, "front", all, "httproute"); !strings.Contains(route, `parentRefs: [{"name":"front"}]`) || !strings.Contains(route, "{name: front, port: 443}") {
		t.Errorf("the HTTPRoute is\n%s", route)
	}
	var documents appsv1.Deployment
	if err := yaml.UnmarshalStrict([]byte(template(t, "front", all, "documents")), &documents); err != nil ||
		documents.Spec.Template.Spec.SecurityContext.RunAsUser != nil || documents.Spec.Template.Spec.NodeSelector["disk"] != "ssd" ||
		!slices.Equal(documents.Spec.Template.Spec.Containers[0].Args, []string{"apply", "--file", "/documents", "--watch", "--prune"}) {
		t.Errorf("the documents are applied by %+v, %v", documents.Spec.Template.Spec, err)
	}
}

func portsOf(s *corev1.Service) (ports []int32) {
	for _, p := range s.Spec.Ports {
		ports = append(ports, p.Port)
	}
	return ports
}

// TestValues checks that an unknown, invalid or missing value is rejected with an error that names it.
func TestValues(t *testing.T) {
	chart, err := loader.Load(directory + "chart")
	if err != nil {
		t.Fatal(err)
	}
	for name, set := range map[string]values{
		"replica": {"replica": 3}, "sizes": {"storage": values{"sizes": "1Gi"}}, "replicas": {"replicas": "three"},
		"containers":             {"pod": values{"containers": []any{}}},
		"ingress.hosts is empty": {"ingress": values{"enabled": true}}, "httpRoute.parentRefs is empty": {"httpRoute": values{"enabled": true}},
	} {
		if _, err := render("front", set); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%v: %v", set, err)
		}
	}
	for name := range chart.Values["settings"].(values) {
		if !slices.ContainsFunc(node.Settings, func(s node.Setting) bool { return s.Name == name }) {
			t.Errorf("values.yaml: there is no setting %s", name)
		}
	}
}

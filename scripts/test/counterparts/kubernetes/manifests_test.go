// Package kubernetes checks the Helm chart and the manifests in scripts/kubernetes.
package kubernetes

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"sigs.k8s.io/yaml"

	"github.com/tollgate/tollgate/node/admin/api"
)

// read decodes the StatefulSet and services from manifests, using Kubernetes' own types and rejecting unknown
// fields.
func read(t *testing.T, manifests string) (set *appsv1.StatefulSet, services map[string]*corev1.Service) {
	t.Helper()
	services = map[string]*corev1.Service{}
	var budget *policyv1.PodDisruptionBudget
	for _, doc := range strings.Split(manifests, "\n---\n") {
		var kind struct{ Kind string }
		if err := yaml.Unmarshal([]byte(doc), &kind); err != nil {
			t.Fatalf("%v in\n%s", err, doc)
		}
		var into any
		switch kind.Kind {
		case "StatefulSet":
			set = &appsv1.StatefulSet{}
			into = set
		case "Service":
			into = &corev1.Service{}
		case "PodDisruptionBudget":
			budget = &policyv1.PodDisruptionBudget{}
			into = budget
		default:
			t.Fatalf("a %q", kind.Kind)
		}
		if err := yaml.UnmarshalStrict([]byte(doc), into); err != nil {
			t.Errorf("%s: %v", kind.Kind, err)
		}
		if s, ok := into.(*corev1.Service); ok {
			services[s.Name] = s
		}
	}
	if set == nil || budget == nil || len(services) < 3 {
		t.Fatal("a manifest is missing")
	}
	return set, services
}

// TestManifests checks that all references within the manifests resolve.
func TestManifests(t *testing.T) {
	raw, err := os.ReadFile(directory + "tollgate.yaml")
	if err != nil {
		t.Fatal(err)
	}
	checkManifests(t, string(raw))
}

func checkManifests(t *testing.T, manifests string) {
	t.Helper()
	set, services := read(t, manifests)
	pod := set.Spec.Template
	nodes := services[set.Spec.ServiceName]
	if nodes == nil || nodes.Spec.ClusterIP != corev1.ClusterIPNone || !nodes.Spec.PublishNotReadyAddresses {
		t.Errorf("the nodes' service is %+v: they find each other by it before they are ready", nodes)
	}
	if set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement || pod.Spec.EnableServiceLinks == nil || *pod.Spec.EnableServiceLinks {
		t.Error("pods must start at once, and without the variables of services")
	}
	c := pod.Spec.Containers[0]
	ports := map[string]bool{}
	for _, p := range c.Ports {
		ports[p.Name] = true
	}
	for name, s := range services {
		for key, value := range s.Spec.Selector {
			if pod.Labels[key] != value {
				t.Errorf("service %s selects %s=%s, which pods do not have", name, key, value)
			}
		}
		for _, p := range s.Spec.Ports {
			if !ports[p.TargetPort.StrVal] {
				t.Errorf("service %s leads to port %s, which there is not", name, p.TargetPort.StrVal)
			}
		}
	}
	for what, probe := range map[string]*corev1.Probe{api.HealthPath: c.LivenessProbe, api.ReadyPath: c.ReadinessProbe} {
		if probe == nil || probe.HTTPGet.Path != what || probe.HTTPGet.Scheme != corev1.URISchemeHTTPS || !ports[probe.HTTPGet.Port.StrVal] {
			t.Errorf("the probe of %s is %+v", what, probe)
		}
	}
	mounted := func(path string) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return strings.HasPrefix(path, m.MountPath) })
	}
	for _, v := range c.Env {
		if strings.HasPrefix(v.Value, "/") && !mounted(v.Value) {
			t.Errorf("%s is %s, where nothing is mounted", v.Name, v.Value)
		}
	}
	// A shutdown takes the preStop hook, the lame duck period, the drain and 5 s.
	if grace := *pod.Spec.TerminationGracePeriodSeconds; grace < 3+5+10+5 {
		t.Errorf("a pod has %d s to end", grace)
	}
	if mode := *pod.Spec.Volumes[0].Secret.DefaultMode; mode != 0o440 {
		t.Errorf("the secrets have mode %o, want them readable only by the node's group", mode)
	}
}

// TestServiceMonitor checks that the nodes' certificates are valid for the name that Prometheus uses, and that
// their series get the job label that the alerts and dashboard expect.
func TestServiceMonitor(t *testing.T) {
	raw, err := os.ReadFile(directory + "servicemonitor.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var monitor struct {
		Spec struct {
			Selector  struct{ MatchLabels map[string]string }
			Endpoints []struct {
				Port, Scheme string
				Relabelings  []struct{ TargetLabel, Replacement string }
				TLSConfig    struct{ ServerName string }
			}
		}
	}
	if err := yaml.Unmarshal(raw, &monitor); err != nil {
		t.Fatal(err)
	}
	manifests, err := os.ReadFile(directory + "tollgate.yaml")
	if err != nil {
		t.Fatal(err)
	}
	spec := monitor.Spec
	if len(spec.Endpoints) != 1 || spec.Endpoints[0].Scheme != "https" || spec.Endpoints[0].TLSConfig.ServerName != "localhost" {
		t.Errorf("scraped as %+v", spec.Endpoints)
	}
	if r := spec.Endpoints[0].Relabelings; len(r) != 1 || r[0].TargetLabel != "job" || r[0].Replacement != "tollgate" {
		t.Errorf("the job comes from %+v", r)
	}
	_, services := read(t, string(manifests))
	if !slices.ContainsFunc(slices.Collect(maps.Values(services)), func(s *corev1.Service) bool {
		for key, value := range spec.Selector.MatchLabels {
			if s.Labels[key] != value {
				return false
			}
		}
		return true
	}) {
		t.Error("no service is selected")
	}
}

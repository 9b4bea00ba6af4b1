package kong

import "strings"

// This file lists every field that the converter knows, with Kong's default. The open-source entities and plugins
// follow the schemas in Kong's source (kong/db/schema/entities and kong/plugins, version 3.10). A field that is
// missing here, and isn't empty, is assumed to restrict access.

// treatment says what happens to a field whose value is not the default.
type treatment uint8

const (
	// restricts means that the value may keep someone out, so whatever it applies to is closed.
	restricts treatment = iota
	// translated means that the converter reads the value.
	translated
	// inert means that the value has no effect on requests.
	inert
	// differs means that the value is lost without granting access, and is reported.
	differs
)

type field struct {
	treatment treatment
	// initial is Kong's default, as textOf prints it.
	initial string
	// note explains the consequence of a lost value.
	note string
}

// schema describes an entity or a plugin's config. The fields of a nested record have dotted names.
type schema map[string]field

// with adds fields, each written as NAME or NAME=DEFAULT.
func (s schema) with(t treatment, note, fields string) schema {
	for _, f := range strings.Fields(fields) {
		name, initial, _ := strings.Cut(f, "=")
		s[name] = field{t, initial, note}
	}
	return s
}

func (s schema) translated(fields string) schema    { return s.with(translated, "", fields) }
func (s schema) inert(fields string) schema         { return s.with(inert, "", fields) }
func (s schema) restricts(fields string) schema     { return s.with(restricts, "", fields) }
func (s schema) differs(fields, note string) schema { return s.with(differs, note, fields) }

func entity() schema {
	return schema{}.inert("id tags created_at updated_at ws_id _comment _ignore")
}

var (
	fileSchema = schema{}.
			translated("_format_version _info _plugin_configs services routes upstreams targets plugins consumers "+
			"keyauth_credentials acls jwt_secrets").
		translated("consumer_groups consumer_group_consumers consumer_group_plugins").
		inert("_transform _comment _ignore _workspace _konnect workspaces parameters tags licenses vaults keys key_sets "+
			"rbac_roles partials").
		inert(otherCredentials).
		differs("certificates snis", "configure the nodes' certificates with --tls-cert or --acme-email").
		differs("ca_certificates", "set --upstream-ca on the nodes, or caCertificate on a backend")

	serviceSchema = entity().
			translated("name url protocol=http host port=80 path read_timeout=60000 enabled=true routes plugins").
			inert("tls_verify").
			differs("retries=5", "Tollgate always retries requests that a backend can't have seen; set backend.retries for more").
			differs("connect_timeout=60000 write_timeout=60000",
			"the nodes use --upstream-connect-timeout and the backend's timeout instead").
		differs("client_certificate ca_certificates tls_verify_depth", "set clientCertificate or caCertificate on the backend")

	routeSchema = entity().
			translated("name service plugins protocols methods hosts paths headers snis sources destinations expression priority").
			translated("regex_priority strip_path=true preserve_host=false path_handling=v0").
			inert("request_buffering response_buffering").
			differs("https_redirect_status_code=426", "plain HTTP is rejected with HTTP 403 rather than redirected")

	pluginSchema = entity().
			translated("name config _config enabled=true protocols route service consumer consumer_group").
			inert("instance_name run_on partials")

	upstreamSchema = entity().
			translated("name targets algorithm=round-robin hash_on=none hash_on_header healthchecks host_header").
			inert("slots use_srv_name hash_on_cookie hash_on_cookie_path hash_on_query_arg hash_on_uri_capture "+
			"sticky_sessions_cookie sticky_sessions_cookie_path").
		differs("hash_fallback=none hash_fallback_header hash_fallback_query_arg hash_fallback_uri_capture",
			"there is no second hash input").
		differs("client_certificate", "set clientCertificate on the backend")

	targetSchema = entity().translated("target weight=100 upstream").restricts("failover=false")

	consumerSchema = entity().
			translated("username custom_id plugins keyauth_credentials acls jwt_secrets groups").
			inert("type username_lower " + otherCredentials)

	groupSchema = entity().translated("name consumers plugins")

	keySchema = entity().translated("key consumer ttl")

	aclSchema = entity().translated("group consumer")

	jwtSecretSchema = entity().translated("key secret rsa_public_key algorithm=HS256 consumer")
)

// otherCredentials belong to plugins that close their routes anyway.
const otherCredentials = "basicauth_credentials hmacauth_credentials oauth2_credentials oauth2_tokens " +
	"oauth2_authorization_codes mtls_auth_credentials"

func rateLimitSchema() schema {
	return schema{}.
		translated("header_name hide_client_headers=false error_code=429 fault_tolerant=true").
		inert("redis sync_rate redis_host redis_port redis_username redis_password redis_ssl redis_ssl_verify " +
			"redis_server_name redis_timeout redis_database").
		inert("error_message")
}

func requestTransformerSchema() schema {
	return schema{}.
		translated("remove.headers rename.headers replace.headers add.headers append.headers replace.uri").
		restricts("http_method remove.querystring remove.body replace.querystring replace.body rename.querystring rename.body").
		inert("dots_in_keys add.json_types append.json_types replace.json_types").
		differs("add.querystring add.body append.querystring append.body", "the backend doesn't receive these values")
}

func responseTransformerSchema() schema {
	return schema{}.
		translated("remove.headers rename.headers replace.headers add.headers append.headers").
		restricts("remove.json replace.json").
		inert("dots_in_keys add.json_types append.json_types replace.json_types").
		differs("add.json append.json rename.json", "response bodies are not changed")
}

// configSchemas lists the plugins that are translated. The fields of the "advanced" ones, which are not open
// source, are those that decK exports.
var configSchemas = map[string]schema{
	"key-auth": schema{}.
		translated("key_names=apikey key_in_header=true key_in_query=true hide_credentials=false").
		inert("realm principals.directory principals.error_on_miss").
		restricts("anonymous identity_realms=[map[scope:cp]] principals.enabled=false").
		differs("key_in_body=false", "API keys are not read from the body").
		differs("run_on_preflight=true", "OPTIONS requests need an API key too, "+
			"unless they are CORS preflights that Tollgate responds to"),
	"jwt": schema{}.
		translated("header_names=authorization cookie_names secret_is_base64=false").
		inert("realm claims_to_verify uri_param_names").
		restricts("anonymous key_claim_name=iss maximum_expiration=0").
		differs("run_on_preflight=true", "OPTIONS requests need a token too, "+
			"unless they are CORS preflights that Tollgate responds to"),
	"acl": schema{}.
		translated("allow deny whitelist blacklist").
		inert("hide_groups_header").
		restricts("always_use_authenticated_groups=false include_consumer_groups=false"),
	"ip-restriction": schema{}.
		translated("allow deny whitelist blacklist").
		differs("status=403 message", "blocked clients get HTTP 403 (error 40300)"),
	"cors": schema{}.
		translated("origins headers exposed_headers methods max_age credentials=false").
		inert("allow_origin_absent").
		differs("private_network=false", "public websites can't call into a private network").
		differs("preflight_continue=false", "Tollgate responds to preflight requests itself"),
	"rate-limiting": rateLimitSchema().
		translated("second minute hour day month year limit_by=consumer").
		inert("policy path"),
	"rate-limiting-advanced": rateLimitSchema().
		translated("limit window_size identifier=consumer").
		inert("strategy path namespace dictionary_name lock_dictionary_name retry_after_jitter_max disable_penalty").
		restricts("enforce_consumer_groups=false").
		inert("throttling.interval throttling.queue_limit throttling.retry_times").
		differs("throttling.enabled=false", "requests over the limit are rejected rather than delayed").
		differs("window_type=fixed", "windows are fixed"),
	"request-size-limiting": schema{}.
		translated("allowed_payload_size=128 size_unit=megabytes").
		differs("require_content_length=false", "a body without Content-Length is accepted up to the limit"),
	"request-termination": schema{}.
		translated("status_code=503 message content_type body").
		restricts("trigger echo=false"),
	"correlation-id":                schema{}.translated("header_name=Kong-Request-ID").inert("generator echo_downstream"),
	"request-transformer":           requestTransformerSchema(),
	"request-transformer-advanced":  requestTransformerSchema(),
	"response-transformer":          responseTransformerSchema(),
	"response-transformer-advanced": responseTransformerSchema(),
}

const (
	useMetrics   = "each node serves Prometheus metrics at /metrics on its admin port"
	useAccessLog = "--access-log writes a line of JSON per request, which a collector can forward"
	useTraces    = "the nodes can send traces with OpenTelemetry"
)

// observers lists the plugins that neither change nor reject requests, with what to use instead.
var observers = map[string]string{
	"prometheus": useMetrics, "datadog": useMetrics, "statsd": useMetrics,
	"file-log": useAccessLog, "http-log": useAccessLog, "tcp-log": useAccessLog, "udp-log": useAccessLog,
	"syslog": useAccessLog, "loggly": useAccessLog, "kafka-log": useAccessLog,
	"zipkin": useTraces, "opentelemetry": useTraces,
	"acme": "--acme-email makes the cluster obtain certificates",
}

// omitted lists the plugins that have no equivalent, but whose absence admits no further requests.
var omitted = map[string]string{
	"proxy-cache":          "responses are not cached",
	"proxy-cache-advanced": "responses are not cached",
	"grpc-web":             "gRPC-Web is not translated to gRPC",
}

- scenarios: "query/write/delete all?labelSelector=x;"
  path: "*"
  reason: Upstream drops the malformed selector and deletes every object. Hanse rejects the request.
- scenarios: "query/write/delete with ' '"
  path: "0.*"
  reason: &delete-body 1.34 responds with 500 to a body that is not an object. 1.36 responds with 400, like Hanse.
- {scenarios: "query/write/delete with '[]'", path: "0.*", reason: *delete-body}
- {scenarios: "query/write/delete with '\"\"'", path: "0.*", reason: *delete-body}
- scenarios: "query/pod/log?stream=Stdout"
  path: "2.*"
  reason: Hanse serves one stream of a log. Upstream has that behind the alpha feature gate PodLogsQuerySplitStreams.
- scenarios: "http/create with Expect: other"
  path: "*"
  reason: &lenient Hanse serves a request that upstream rejects, and its meaning is clear.
- {scenarios: "http/accept 'application/*'", path: 0.status, reason: *lenient}
- {scenarios: "http/accept 'Application/JSON'", path: 0.status, reason: *lenient}
- {scenarios: "http/GET //api/*", path: "*", reason: *lenient}
- {scenarios: "http/GET */configmaps//a", path: "*", reason: *lenient}
- {scenarios: "http/HEAD *", path: 0.status, reason: *lenient}
- {scenarios: "patch/apply-patch+yaml *ud83d*", path: "*", reason: *lenient}
- scenarios: "http/accept 'application/json;q=0'"
  path: 0.status
  reason: The weight 0 means that the media type is not acceptable. Upstream ignores that.
- scenarios: gzip//openapi/v3/api/v1
  path: 0.Content-Encoding
  reason: Hanse compresses every large response. Upstream omits the OpenAPI v3 documents.
- scenarios: gzip//metrics
  path: 0.Content-Type
  reason: Upstream adds the parameter escaping=underscores. Hanse's metric names need no escaping.
- scenarios: body/bytes as an array
  path: "*"
  reason: Go also reads an array of numbers where the schema says base64. Hanse rejects it.
- scenarios: body/null
  path: "*"
  reason: Both reject a create with the body null, upstream with 422 for the missing name and Hanse with 400.
- scenarios: "json/* 1 to 1.0"
  path: "*"
  reason: >-
    In JSON, 1 and 1.0 are equal, and both servers store 1. Upstream compares Go's int64 and float64 before that, so it
    sees a change where there is none.
- scenarios: "json/object set *"
  path: 0.json.metadata.managedFields
  reason: Upstream cannot track a set of atomic objects, and drops all managedFields. Hanse tracks it.
- scenarios: "json/* 1e400"
  path: 0.json.message
  reason: Both reject a number that is too large for a double, with different messages.
- scenarios: "json/* 9223372036854775808"
  path: "0.json.*"
  reason: Upstream rounds an integer that exceeds 63 bits to a double. Hanse keeps it up to 64 bits.
- scenarios: "json/* fixed*"
  path: "*.message"
  reason: 1.34 shows the type of an object or array that fails a rule. 1.36 omits it, like Hanse.
- scenarios: json/integer 1.5
  path: "0.json.*"
  reason: 1.36 also reports that the value does not fit the integer format, like Hanse.
- {scenarios: "yaml/*x41*", path: "*", reason: *lenient}
- {scenarios: "form/PartialObjectMetadata of list", path: "*", reason: *lenient}
- {scenarios: "form/PartialObjectMetadataList of object", path: "*", reason: *lenient}
- {scenarios: "form/PartialObjectMetadataList of watch", path: "*", reason: *lenient}
- {scenarios: "form/GET /openapi/v3/", path: 0.status, reason: *lenient}
- {scenarios: "form/GET /livez/", path: 0.status, reason: *lenient}
- {scenarios: "form//version as *", path: "*", reason: *lenient}
- scenarios: "form/PartialObjectMetadata* of none"
  path: 0.indented
  reason: Upstream indents an error that it cannot convert to the requested form.
- scenarios: "form//openapi/v3 as *"
  path: 0.Content-Type
  reason: Upstream sends the index, which is JSON, as plain text.
- scenarios: "form/OPTIONS *"
  path: 0.status
  reason: Go's HTTP server responds to this request itself, before authentication.
- scenarios: "selector/field '='"
  path: "*"
  reason: Upstream ignores a term without a field and a value. Hanse rejects it.
- scenarios: "identity/'Authorization: Basic *"
  path: "*"
  reason: Upstream uses the first of two Authorization headers. Hanse rejects them, because a proxy may use the other.

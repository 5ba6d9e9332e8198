# An operator that gives each Database a claim and a Pod, as the ConfigMap `templates` describes them.
# With the annotation example.com/hibernation, it deletes the Pod.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Database, plural: databases}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: operator}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: database-operator}
rules:
- {apiGroups: [example.com], resources: [databases], verbs: [get, list, watch, patch]}
- {apiGroups: [""], resources: [pods, persistentvolumeclaims], verbs: [get, create, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: database-operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: database-operator}
subjects: [{kind: ServiceAccount, name: operator, namespace: operators}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: operator}
spec:
  selector: {matchLabels: {app: operator}}
  template:
    metadata: {labels: {app: operator}}
    spec:
      serviceAccountName: operator
      terminationGracePeriodSeconds: 1
      containers:
      - name: operator
        image: hanse.local/postgresql:15
        command: [perl, /operator/operator.pl]
        volumeMounts: [{name: operator, mountPath: /operator}]
      volumes: [{name: operator, projected: {sources: [{configMap: {name: program}}, {configMap: {name: templates}}]}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: program}
data:
  operator.pl: |
    use JSON::PP;
    chdir '/var/run/secrets/kubernetes.io/serviceaccount' or die $!;
    $| = 1;

    sub api {
      my ($path, $body, $method) = @_;
      my $data = $method ? "-X $method" : '';
      if ($body) {
        open my $file, '>', '/tmp/body' or die $!;
        print $file encode_json($body);
        $data = '-H Content-Type:application/json -d @/tmp/body';
      }
      my $curl = "curl -sS -m 10 --cacert ca.crt -H \@- $data https://$ENV{KUBERNETES_SERVICE_HOST}$path";
      my $response = `echo "Authorization: Bearer \$(cat token)" | $curl`;
      return $? ? {} : decode_json($response);
    }

    sub ensure {
      my ($database, $plural, $name, $object) = @_;
      my ($path, $owner) = ("/api/v1/namespaces/$database->{metadata}{namespace}/$plural", $database->{metadata});
      return if api("$path/$name")->{code} != 404;
      my %reference = (apiVersion => 'example.com/v1', kind => 'Database', controller => JSON::PP::true);
      $object->{metadata}{name} = $name;
      $object->{metadata}{ownerReferences} = [{%reference, name => $owner->{name}, uid => $owner->{uid}}];
      print "$plural/$name: ", api($path, $object)->{message} // 'created', "\n";
    }

    while (sleep 3) {
      for my $database (@{api('/apis/example.com/v1/databases')->{items}}) {
        my ($name, $pod) = ("$database->{metadata}{name}-0", decode_json(scalar `cat /operator/pod.json`));
        push @{$pod->{spec}{volumes}}, {name => 'data', persistentVolumeClaim => {claimName => "data-$name"}};
        ensure($database, 'persistentvolumeclaims', "data-$name", decode_json(scalar `cat /operator/claim.json`));
        if ($database->{metadata}{annotations}{'example.com/hibernation'}) {
          api("/api/v1/namespaces/$database->{metadata}{namespace}/pods/$name", undef, 'DELETE');
        } else {
          ensure($database, 'pods', $name, $pod);
        }
      }
    }

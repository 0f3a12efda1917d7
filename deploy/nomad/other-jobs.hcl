
# An addition to policy.hcl for nodePerClient. Read what other jobs reserve on each client, so
# that the client's Node offers only the rest. With this rule, the token can read all jobs.
namespace "*" {
  capabilities = ["read-job"]
}

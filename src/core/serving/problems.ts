/** Turns a machine's failed pod and network checks into status problems. */
import type { HostProblem } from '../base/problem.ts'
import type { NodeState } from '../state.ts'
import { servingFailure } from './state.ts'
import { SKIP_ANNOTATION } from './verdict.ts'

/**
 * Reports that the Ingress does not answer through this server. The problem is omitted while the server is still
 * failing its health checks after an update, because the rollout status already shows that failure.
 */
export function entryPointProblems(state: NodeState): HostProblem[] {
  const failure = state.serving.entryPointFailure
  if (failure === null || servingFailure(state) !== null) return []

  return [
    {
      code: 'ingress.unreachable',
      message: `the Ingress does not answer through this server: ${failure}`,
      hint: `check that containers start and that the firewall forwards packets (\`nft list ruleset\`, \`sysctl net.ipv4.ip_forward\`); if this server is not meant to serve Ingress traffic, annotate its Node with ${SKIP_ANNOTATION}=ingress`,
    },
  ]
}

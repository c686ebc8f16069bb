/** Maps the reason for an exit of k3s or k0s to the problem that `muster status` shows. */
import { assertNever } from '../../../../core/base/ids.ts'
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { damagedData, diskUnwritable, noSpace } from '../../datastore-problems.ts'
import { type ExitReason, extractFlagName } from '../../service/exit-reason.ts'
import { REPORT_AFTER_EXITS } from '../../timing.ts'
import { API_PORT, type KubernetesPaths } from '../paths.ts'
import {
  badArgument,
  bootstrapDataMissing,
  caMismatch,
  clockSkew,
  duplicateName,
  filesNewerThanDatastore,
  interfaceMissing,
  keepsFailing,
  learnerWaits,
  legacyIptables,
  noCgroups,
  nodePasswordRejected,
  portTaken,
  serverUnreachable,
  settingsMismatch,
  tokenMismatch,
  tokenRefused,
  unknownFlag,
  webhookBlocks,
} from './kubernetes-problems.ts'
import { formerAddress } from './restore-problems.ts'

export function kubernetesExitProblem(
  reason: ExitReason,
  exitStatus: string,
  failures: number,
  spec: KubernetesSpec | null,
  paths: KubernetesPaths,
): HostProblem | null {
  const { cause, text } = reason
  const { kind } = paths.binaryInfo
  const name = spec?.self.name ?? 'this machine'
  const cluster = spec ?? { self: { name }, members: [] }

  switch (cause) {
    case 'unknown-flag':
      return unknownFlag(kind, extractFlagName(text))
    case 'bad-argument':
      return badArgument(kind, text)
    case 'ca-mismatch':
      return caMismatch(kind, text)
    case 'token-mismatch':
      return tokenMismatch(kind, cluster)
    case 'token-refused':
      // Report a rejected join token only after repeated exits. One rejection is normal during a token rotation, when
      // muster has to try both the old and the new token.
      return failures < REPORT_AFTER_EXITS ? null : tokenRefused(kind, text)
    case 'node-password':
      return nodePasswordRejected(kind, name)
    case 'duplicate-name':
      return duplicateName(kind, name)
    case 'clock':
    case 'expired-port':
      return clockSkew(kind, text)
    case 'port-taken':
      return portTaken(kind, 'this machine', Number(/:(\d+): bind/.exec(text)?.[1] ?? API_PORT)).problem
    case 'interface-missing':
      return interfaceMissing(kind, text)
    case 'former-address':
      // k3s exited because its Node has an outdated IP. muster normally corrects the IP, so report only repeated exits.
      return failures < REPORT_AFTER_EXITS ? null : formerAddress(kind, name, text)
    case 'no-cgroups':
      return noCgroups(kind, text)
    case 'legacy-iptables':
      return legacyIptables(text)
    case 'newer-files':
      return filesNewerThanDatastore(kind, text, cluster)
    case 'other-settings':
      // Report that this server's settings differ from the cluster's only after repeated exits. During a rollout, the
      // next start may connect to a server that already has the new settings, and succeed.
      return failures < REPORT_AFTER_EXITS ? null : settingsMismatch(kind, text)
    case 'no-space':
      return noSpace(text).problem
    case 'damaged':
      return damagedData(text, cluster).problem
    case 'unwritable':
      return diskUnwritable(text).problem
    case 'learner-waits':
      return learnerWaits(kind)
    case 'removed':
    case 'no-etcd':
      return null
    case 'never-began':
      return bootstrapDataMissing(kind, reason, cluster, spec?.action ?? 'run')
    case 'webhook':
      return webhookBlocks(kind, text)
    case 'unreachable':
      return serverUnreachable(kind, spec?.members.map(({ address }) => address) ?? [], text)
    case 'other':
      return failures < REPORT_AFTER_EXITS ? null : keepsFailing(kind, name, failures, exitStatus, reason)
    default:
      return assertNever(cause)
  }
}

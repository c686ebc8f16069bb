/** Defines the problems that k3s and k0s can report, each with a message and a hint. */

import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { UNREADY_REASONS, type UnreadyPart } from '../../../../core/plan/vocabulary.ts'
import { SHARED_TEXT_LENGTH_MAX } from '../../../../core/status/shared-problems.ts'
import { installHint } from '../../../base/system/packages.ts'
import type { ContentError } from '../../../downloads/errors.ts'
import { formatRangeConflict, type RangeConflict } from '../../../net/ranges/conflicts.ts'
import {
  DatastoreError,
  datastoreError,
  RESTORE_HINT,
  rejoinInstructions,
  type ServerAndPeers,
} from '../../datastore-problems.ts'
import { type ExitReason, WEBHOOK_ERROR_PATTERN } from '../../service/exit-reason.ts'

// --- Problems with the binary ---

export const noBinary = (kind: KubernetesKind, searchedPaths: readonly string[]): DatastoreError =>
  datastoreError(
    `${kind}.no-binary`,
    `${kind} is not installed on this machine: the binary was not found at ${searchedPaths.join(', ')}`,
    `install a ${kind} release binary on this machine, or on one server, which then shares the binary with the other machines`,
  )

export const noArtefact = (
  kind: KubernetesKind,
  architecture: string,
  version: string | null,
): DatastoreError =>
  datastoreError(
    `${kind}.no-artefact`,
    `muster.distribution.download lists no ${[kind, version].join(' ').trim()} for ${architecture}, and no server has offered that binary`,
    `on a server, pass one file for each architecture, as in \`muster ${kind} upgrade ./${kind} ./${kind}-arm64\`. Or add muster.distribution.download.${architecture} with its checksum, and run \`muster config apply FILE\``,
  )

/** Download errors that are caused by the local disk, not by the configuration or the network. */
const LOCAL_ERRORS: ReadonlySet<ContentError['code']> = new Set([
  'MUSTER_E_CONTENT_FILE',
  'MUSTER_E_CONTENT_SPACE',
])

export const notFetched = (
  kind: KubernetesKind,
  { code, message, hint }: ContentError,
  key: string,
): HostProblem =>
  datastoreError(
    `${kind}.not-fetched`,
    message,
    LOCAL_ERRORS.has(code)
      ? hint
      : `${hint}. To use a different file, change ${key} in the configuration and run \`muster config apply FILE\``,
  ).problem

export const notFromServers = (kind: KubernetesKind, { message, hint }: ContentError): HostProblem =>
  datastoreError(`${kind}.not-fetched`, message, hint).problem

export const fileNotPresent = (
  kind: KubernetesKind,
  fileName: string,
  sha256: string,
  path: string,
): DatastoreError =>
  datastoreError(
    `${kind}.not-fetched`,
    `${fileName} is not on this machine, and muster has no way to download the file`,
    `put the file with the SHA-256 ${sha256} at ${path}`,
  )

export const wrongChecksum = (
  kind: KubernetesKind,
  path: string,
  actual: string,
  expected: string,
): DatastoreError =>
  datastoreError(
    `${kind}.wrong-checksum`,
    `${path} has the SHA-256 ${actual}, but the configuration expects ${expected}, so muster does not use the file`,
    'compare both checksums with the release’s sha256sum file, then correct muster.distribution.download or replace the file',
  )

export const wrongArchitecture = (
  kind: KubernetesKind,
  path: string,
  actual: string,
  localArchitecture: string,
  releaseFileName: string,
): DatastoreError =>
  datastoreError(
    `${kind}.wrong-architecture`,
    `${path} is built for ${actual === 'other' ? 'another architecture' : actual}, but this machine is ${localArchitecture}`,
    `use the binary for ${localArchitecture}, which is named ${releaseFileName} in ${kind} releases`,
  )

const replaceHint = (kind: KubernetesKind): string =>
  `replace the file with a ${kind} release binary. If the file is part of a read-only OS image, rebuild the image with that binary, then reinstall or upgrade the machine`

export const notABinary = (kind: KubernetesKind, path: string): DatastoreError =>
  datastoreError(`${kind}.no-program`, `${path} is not a program`, replaceHint(kind))

export const unsupportedArchitecture = (kind: KubernetesKind, arch: string): DatastoreError =>
  datastoreError(
    `${kind}.wrong-architecture`,
    `there is no ${kind} for ${arch} machines`,
    'use amd64, arm64 or arm',
  )

export const unusableBinary = (kind: KubernetesKind, path: string, output: string): DatastoreError =>
  datastoreError(
    `${kind}.unusable-binary`,
    `${path} does not report its version: ${output.trim().slice(0, 300) || 'no output'}`,
    replaceHint(kind),
  )

export const wrongVersion = (
  kind: KubernetesKind,
  path: string,
  actual: string,
  expected: string,
): DatastoreError =>
  datastoreError(
    `${kind}.wrong-version`,
    `${path} is ${kind} ${actual}, but this node must run ${expected}`,
    `install ${kind} ${expected} at that path, or on one server, which then shares the binary with the other machines`,
  )

// --- Problems with the configuration ---

export const reservedArgument = (kind: KubernetesKind, flag: string, source: string): DatastoreError =>
  datastoreError(
    `${kind}.reserved-argument`,
    `${source} sets ${flag}, which only muster may set, so muster does not start ${kind}`,
    `remove ${flag} from ${source}`,
  )

export const existingInstallation = (
  kind: KubernetesKind,
  services: readonly string[],
  data: string | null,
): DatastoreError => {
  const units = services.map((name) => `${name}.service`).join(' and ')
  const findings = [units, data === null ? '' : `the data of a cluster in ${data}`].filter(
    (text) => text !== '',
  )
  const steps = [
    services.length === 0 ? '' : `systemctl disable --now ${services.join(' ')}`,
    data === null ? '' : `mv ${data} ${data}.old`,
  ].filter((text) => text !== '')

  return new DatastoreError({
    code: 'datastore.foreign-data',
    message: `this machine already has a ${kind} that muster did not set up: ${findings.join(', and ')}. muster does not modify that installation`,
    hint: `\`${steps.join(' && ')}\` hands the machine over to muster, which then continues automatically. This deletes nothing${kind === 'k3s' ? ', while `k3s-uninstall.sh` would delete the data, the volumes and the program. To keep what runs in that cluster, first run `systemctl stop k3s; muster snapshot import`' : ''}`,
  })
}

export const unreadableConfiguration = (kind: KubernetesKind, path: string, reason: string): DatastoreError =>
  datastoreError(
    `${kind}.unreadable-config`,
    `${path} cannot be read: ${reason}`,
    `correct or remove the file, because ${kind} reads it too`,
  )

export const rangesOverlap = (kind: KubernetesKind, conflict: RangeConflict, hint: string): DatastoreError =>
  datastoreError(`${kind}.range-overlap`, formatRangeConflict(conflict), hint)

const dropInHint = (kind: KubernetesKind): string =>
  kind === 'k3s'
    ? '. If the setting is not in muster’s configuration, look in /etc/rancher/k3s/config.yaml.d on this machine, where a server-only setting can prevent an agent from starting'
    : ''

export const unknownFlag = (kind: KubernetesKind, flag: string): HostProblem =>
  datastoreError(
    `${kind}.unknown-flag`,
    `${kind} does not recognise the flag ${flag}`,
    `correct muster.distribution.args or .agent.args, and apply the change with \`muster config apply FILE\`${dropInHint(kind)}`,
  ).problem

export const badArgument = (kind: KubernetesKind, output: string): HostProblem =>
  datastoreError(
    `${kind}.bad-argument`,
    `${kind} rejects one of its settings: ${output}`,
    `correct muster.distribution.args, and apply the change with \`muster config apply FILE\`${dropInHint(kind)}`,
  ).problem

export const noEndpoint = (kind: KubernetesKind): DatastoreError =>
  datastoreError(
    `${kind}.no-endpoint`,
    'the cluster uses an external datastore, but this machine’s configuration does not contain the datastore’s URL',
    'set muster.distribution.external_db on every machine, or restore the file that external_db_file names. The URL may contain a password, so muster does not distribute it',
  )

export const hookFailed = (
  kind: KubernetesKind,
  hookName: string,
  command: string,
  output: string,
): DatastoreError =>
  datastoreError(
    `${kind}.hook-failed`,
    `a command in muster.distribution.hooks.${hookName} failed (${command.slice(0, 120)}): ${output.trim().slice(0, 300) || 'no output'}`,
    'correct the command in this machine’s configuration; muster keeps trying',
  )

// --- Problems with joining the cluster ---

export const noServerToJoin = (kind: KubernetesKind): DatastoreError =>
  datastoreError(
    `${kind}.no-server`,
    'this machine cannot join Kubernetes yet: no server is available to connect to',
    'wait until the first server is ready: see `muster status`',
  )

export const noAgentSecret = (kind: KubernetesKind): DatastoreError =>
  datastoreError(
    `${kind}.no-agent-secret`,
    'this machine does not have the agent token yet',
    'check that this machine can reach at least one server, because the servers distribute the agent token',
  )

export const noCaCertificate = (kind: KubernetesKind): DatastoreError =>
  datastoreError(
    `${kind}.no-authority`,
    'this machine does not have the cluster’s CA certificate yet, and cannot verify any server without it',
    'the certificate is downloaded from another cluster member, so check with `muster status` that this machine can reach the other members',
  )

export const joinTokensFailed = (kind: KubernetesKind, output: string): DatastoreError =>
  datastoreError(
    `${kind}.not-invited`,
    `could not create the join tokens for other machines: ${output}`,
    'muster keeps trying; check that most servers are running, because the datastore needs a quorum',
  )

export const serverUnreachable = (
  kind: KubernetesKind,
  targets: readonly string[],
  output: string,
): HostProblem =>
  datastoreError(
    `${kind}.server-unreachable`,
    `no server answers at ${targets.join(', ')}: ${output}`,
    'muster keeps trying; check those servers with `muster status`',
  ).problem

export const noServerAnswers = ({ kind, members }: KubernetesSpec): DatastoreError => {
  const addresses = members.map(({ address }) => address)
  return new DatastoreError(
    serverUnreachable(kind, addresses, 'this server will join as soon as a server responds'),
  )
}

export const caMismatch = (kind: KubernetesKind, output: string): HostProblem =>
  datastoreError(
    `${kind}.ca-mismatch`,
    `the server has a different certificate authority (CA) from the one that the plan records: ${output}`,
    `either another ${kind} cluster answers at that address, or somebody replaced the CA; this machine does not join that server`,
  ).problem

export const wrongCa = (spec: KubernetesSpec, actual: string, expected: string): DatastoreError =>
  datastoreError(
    `${spec.kind}.ca-mismatch`,
    `${spec.kind} on this machine has the certificate authority (CA) ${actual.slice(0, 16)}…, but the plan records ${expected.slice(0, 16)}…`,
    `the local data belongs to another cluster, or somebody replaced the CA, which muster does not support; if the other servers have the correct data, ${rejoinInstructions(spec) ?? RESTORE_HINT}`,
  )

export const tokenMismatch = (kind: KubernetesKind, cluster: ServerAndPeers): HostProblem =>
  datastoreError(
    `${kind}.token-mismatch`,
    'the datastore was created with a different server token',
    `the local data belongs to another cluster or token; if you do not need that data, ${rejoinInstructions(cluster) ?? RESTORE_HINT}. muster moves that data aside`,
  ).problem

export const tokenRefused = (kind: KubernetesKind, output: string): HostProblem =>
  datastoreError(
    `${kind}.token-refused`,
    `the servers reject the join token of this node: ${output}`,
    'during a token rotation, this error clears once all servers have the new token: see `muster rollout status`',
  ).problem

export const tokenNotRotated = (kind: KubernetesKind, output: string): DatastoreError =>
  datastoreError(
    `${kind}.token-not-rotated`,
    `could not rotate the token in ${kind}: ${output}`,
    `muster keeps trying while ${kind} continues to run; check that most servers are up, because the rotation needs a datastore quorum`,
  )

export const tooOldForBackup = (version: string, releases: string): DatastoreError =>
  datastoreError(
    'k3s.old-release',
    `the backup was made with a different token, and k3s ${version} is too old to switch the restored data to this cluster’s token`,
    `${releases} can replace the token: upgrade the cluster first, then restore`,
  )

export const outdatedLocalToken = (): DatastoreError =>
  datastoreError(
    'k3s.former-token',
    'k3s on this machine does not have the newest token yet, and a backup made now could not be restored',
    'save the backup on a server that has the newest token, or wait until `muster rollout status` shows that all servers have it',
  )

export const nodePasswordRejected = (kind: KubernetesKind, name: string): HostProblem =>
  datastoreError(
    `${kind}.node-password`,
    `the cluster already has another machine called ${name}: the node passwords differ`,
    `if this machine replaces the other one, or has lost its password, run this with the kubeconfig from \`muster kubeconfig\`: \`kubectl delete node ${name}; kubectl -n kube-system delete secret ${name}.node-password.${kind}\``,
  ).problem

export const duplicateName = (kind: KubernetesKind, name: string): HostProblem =>
  datastoreError(
    `${kind}.duplicate-name`,
    `the datastore already has a member called ${name}`,
    'run `muster node remove` on a server to remove the old node with that name, which also removes its datastore member',
  ).problem

export const clockSkew = (kind: KubernetesKind, output: string): HostProblem =>
  datastoreError(
    `${kind}.clock`,
    `a certificate is not valid according to this machine’s clock, which says ${new Date().toISOString()}: ${output}`,
    / is after /.test(output)
      ? `if the clocks are right, the certificates have expired. To renew the certificates, restart ${kind} on one server at a time`
      : `set the clocks of this machine and the servers with \`timedatectl set-ntp true\`. If they are right, the certificate was issued while a clock was ahead, and ${kind} starts by itself no later than ${/ is before ([\dTZ:-]+)/.exec(output)?.[1] ?? 'the certificate’s start date'}`,
  ).problem

export const webhookBlocks = (kind: KubernetesKind, output: string): HostProblem =>
  datastoreError(
    `${kind}.webhook`,
    `an admission webhook keeps ${kind} from starting: ${output}`,
    `repair the webhook ${WEBHOOK_ERROR_PATTERN.exec(output)?.[1] ?? 'in this error'}, exempt Nodes and CustomResourceDefinitions from it, or delete its configuration: see \`kubectl describe validatingwebhookconfigurations,mutatingwebhookconfigurations\`. If no server is up, see "k3s does not start" in the troubleshooting guide`,
  ).problem

export const noCgroups = (kind: KubernetesKind, output: string): HostProblem =>
  datastoreError(
    `${kind}.no-cgroups`,
    `${kind} cannot use this kernel’s cgroups: ${output}`,
    output.includes('cgroup v1')
      ? 'boot with systemd.unified_cgroup_hierarchy=1, because newer releases need cgroup v2. To stay on cgroup v1, set --kubelet-arg=fail-cgroupv1=false under args and agent.args'
      : 'enable the cgroup controllers cpuset and memory (on a Raspberry Pi: cgroup_memory=1 cgroup_enable=memory)',
  ).problem

export const legacyIptables = (output: string, root = '/'): HostProblem =>
  datastoreError(
    'kernel.no-legacy-iptables',
    `iptables uses the legacy back end, which this kernel lacks: ${output}`,
    `${installHint(['iptables'], root)}, and check that \`iptables --version\` shows nf_tables. Otherwise select iptables-nft with \`update-alternatives --config iptables\``,
  ).problem

export const noVxlan = (howToInstall: string): HostProblem => ({
  code: 'k3s.no-vxlan',
  message: 'this kernel has no vxlan module, which pods need to reach pods on other machines',
  hint: `${howToInstall}, or set \`flannel: host-gw\` under muster.distribution on every machine`,
})

export const interfaceMissing = (kind: KubernetesKind, output: string): HostProblem =>
  datastoreError(
    `${kind}.interface-missing`,
    `${kind} cannot find the network interface that it needs: ${output}`,
    'the interface appears when the mesh is up; muster keeps trying',
  ).problem

export const learnerWaits = (kind: KubernetesKind): HostProblem =>
  datastoreError(
    `${kind}.learner-waits`,
    'another server is joining the datastore, and only one server can join at a time',
    'muster keeps trying; a server that does not finish joining is removed from the datastore after a few minutes',
  ).problem

const logsCommand = (name: string): string => `\`muster logs ${name} --k3s\``

export function bootstrapDataMissing(
  kind: KubernetesKind,
  { text, firstError }: ExitReason,
  cluster: ServerAndPeers,
  action: KubernetesSpec['action'],
): HostProblem {
  const firstExitText = firstError === undefined ? '' : `${kind} first exited with: ${firstError}; now `
  const fix =
    action === 'initialise'
      ? 'muster moves this unfinished datastore aside and starts over, with increasing delays'
      : `if this persists, the data is damaged; ${rejoinInstructions(cluster) ?? RESTORE_HINT}`

  return datastoreError(
    `${kind}.never-began`,
    `${firstExitText}the datastore on this machine lacks the ${kind} bootstrap data: ${text}`,
    `${fix}. ${logsCommand(cluster.self.name)} shows the full output`,
  ).problem
}

/** Whether k3s, while it bootstraps the cluster, exits because its datastore lacks the bootstrap data. */
export const isBootstrapBroken = ({ action }: KubernetesSpec, exitProblem: HostProblem | null): boolean =>
  action === 'initialise' && exitProblem?.code === 'k3s.never-began'

export const filesNewerThanDatastore = (
  kind: KubernetesKind,
  output: string,
  cluster: ServerAndPeers,
): HostProblem => {
  const files = output.match(/\/[^\s,]+(?=,| newer )/g) ?? []
  const keepAdvice = files.some((file) => file.includes('encryption'))
    ? '; keep them, because Secrets may be encrypted with a key that is only in these files'
    : ''

  const hintWithFiles = `move these files away, so that ${kind} uses the datastore’s copies: ${files.join(' ')}${keepAdvice}`
  const hintWithoutFiles = `move away the files that ${kind} names in its log${keepAdvice}`
  // An only server gets no remote alternative, because a restore would discard its intact datastore.
  const rejoin = rejoinInstructions(cluster)
  const remoteAdvice = rejoin === null ? '' : `. If you cannot log in there, ${rejoin}`
  // Pick the most detailed wording of the hint that fits the length limit for status text sent to other machines.
  const hint = [hintWithFiles + remoteAdvice, hintWithFiles, hintWithoutFiles + remoteAdvice].find(
    ({ length }) => length <= SHARED_TEXT_LENGTH_MAX,
  )

  return datastoreError(
    `${kind}.newer-files`,
    `${kind} does not start, because local files differ from their copies in the datastore and are newer: ${output}`,
    hint ?? hintWithoutFiles,
  ).problem
}

export const settingsMismatch = (kind: KubernetesKind, output: string): HostProblem =>
  datastoreError(
    `${kind}.other-settings`,
    `${kind} does not start, because its settings differ from those of the other servers: ${output}`,
    `muster gives all servers the same settings, but ${kind} also reads /etc/rancher/${kind}/config.yaml.d: compare that directory on this machine and the others`,
  ).problem

export const keepsFailing = (
  kind: KubernetesKind,
  name: string,
  exitCount: number,
  exitStatus: string,
  { text, firstError }: ExitReason,
): HostProblem =>
  datastoreError(
    `${kind}.keeps-failing`,
    `${kind} exited ${exitCount} times in a row (${exitStatus})${firstError === undefined ? '' : `, first with: ${firstError}`}; its last message: ${text}`,
    `${logsCommand(name)} shows its full output; ${kind} is restarted automatically, and recovers once the cause is fixed`,
  ).problem

// --- Problems with the local machine ---

export const portTaken = (kind: KubernetesKind, address: string, port: number): DatastoreError =>
  datastoreError(
    `${kind}.port-taken`,
    `TCP port ${port} on ${address} is taken by another program`,
    `\`ss -tlnp sport = :${port}\` shows the program; if the program belongs to another ${kind} or Kubernetes installation, remove that installation first`,
  )

export const addressMissing = (kind: KubernetesKind, address: string): DatastoreError =>
  datastoreError(
    `${kind}.interface-missing`,
    `this machine does not have the address ${address}, which is its registered address in the cluster`,
    'wait for the mesh interface to come up. If the mesh is disabled (vpn.mode none), restore this IP address, because a server’s address must not change',
  )

export const serviceFailed = (kind: KubernetesKind, operation: string, output: string): DatastoreError =>
  datastoreError(
    `${kind}.service-manager`,
    `${operation} failed: ${output.trim().slice(0, 300) || 'no output'}`,
    `\`systemctl status ${kind === 'k3s' ? 'k3s k3s-agent' : 'k0scontroller k0sworker'}\` shows more`,
  )

export const movedFileProblem = (kind: KubernetesKind, copies: readonly string[]): HostProblem => ({
  code: `${kind}.file-aside`,
  message: `muster replaced text that it had not written, and kept it in ${copies.join(', ')}, which ${kind} does not read`,
  hint: 'copy the settings that you need into muster’s configuration or into a drop-in of your own, then delete the file; muster never deletes the file itself',
})

export const notReady = (kind: KubernetesKind, name: string, detail: string): HostProblem => ({
  code: `${kind}.not-ready`,
  message: `${kind} is running, but ${detail}`,
  hint: `startup can take several minutes on a slow machine; ${logsCommand(name)} shows what ${kind} is waiting for`,
})

export const noLongerReady = (kind: KubernetesKind, name: string, part: UnreadyPart): HostProblem => ({
  ...notReady(kind, name, UNREADY_REASONS[part]),
  hint: `check whether the machine's CPU, memory or disk is overloaded; ${logsCommand(name)} shows what ${kind} reports`,
})

export const notAServer = (kind: KubernetesKind): DatastoreError =>
  datastoreError(
    `${kind}.not-a-server`,
    `only a server that runs ${kind} has the administrator’s credentials`,
    'run this command on a server; `muster status` lists the servers',
  )

export const notServingYet = (kind: KubernetesKind): DatastoreError =>
  datastoreError(
    `${kind}.not-serving-yet`,
    `${kind} has no administrator credentials on this machine yet`,
    'run this on a server that `muster status` shows as ready, or retry once this server is ready',
  )

export const noSuchAddress = (kind: KubernetesKind, address: string, hint: string): DatastoreError =>
  datastoreError(`${kind}.no-address`, `this cluster has no address called ${address}`, hint)

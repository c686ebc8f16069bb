/** Writes k3s' files: config.yaml, tokens, registry mirrors, kubelet settings, kube-vip. */
import { stat, utimes } from 'node:fs/promises'
import { join } from 'node:path'
import { parseDocument } from 'yaml'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import type { StartContext } from '../kubernetes/distro.ts'
import { writeIfChanged, writeManagedFile } from '../kubernetes/managed-files.ts'
import { configYaml, K3S_CONFIG_HEADER, type K3sConfig } from './arguments.ts'
import { approveConfigFiles } from './drop-in-guard.ts'
import { restoreReplacedLists } from './drop-ins.ts'
import { writeKubeVip } from './kube-vip.ts'
import { writeKubeletDefaults } from './kubelet-defaults.ts'
import type { K3sPaths } from './paths.ts'
import { writeMirrors } from './registry-mirrors.ts'
import { passwordOfBackup } from './restored-token.ts'
import { agentPassword, pinnedToken, serverPassword } from './tokens.ts'

/** The lines of config.yaml that follow the addresses of the machines, and so may change during an update of muster. */
const ADDRESS_LINE = /^(?:server: https:\/\/[\d.]+:6443|node-external-ip:| {2}- [\d.]+)$/

/** Returns warnings for the status. */
export async function writeK3sFiles(
  spec: KubernetesSpec,
  configuration: K3sConfig,
  paths: K3sPaths,
  { machine, version }: Pick<StartContext, 'machine' | 'version'>,
): Promise<HostProblem[]> {
  await writeTokens(spec, paths)
  await writeManagedFile(paths.config, configYaml(configuration), {
    isFormerLine: (line) => ADDRESS_LINE.test(line),
  })
  const warnings = await restoreReplacedLists(paths.config, configuration)
  await approveConfigFiles(spec, machine, paths)
  await writeMirrors(spec.settings, paths, version)
  await writeKubeletDefaults(paths)
  if (spec.role === 'agent') return warnings

  await writeKubeVip(spec.settings, paths, machine.lanInterface)
  await backdatePasswd(join(paths.server, 'cred/passwd'))
  return warnings
}

/** Returns the URL of the external datastore from the config.yaml that muster has written, or null if it has none. */
export function readConfiguredEndpoint({ config }: K3sPaths): string | null {
  const text = readTextOrNull(config)
  if (!text?.startsWith(K3S_CONFIG_HEADER)) return null
  // Unlike `parse`, this does not throw if an edit has broken the file, so that muster goes on to rewrite the file.
  const endpoint = parseDocument(text).get('datastore-endpoint')
  return typeof endpoint === 'string' ? endpoint : null
}

/**
 * Backdates k3s' passwd file to 1970, so that k3s replaces the file with the copy in the datastore. Otherwise k3s
 * refuses to start if the file differs from that copy and is 3 s newer ("newer than datastore and could cause a cluster
 * outage"). That would happen at every second start after the agent token changes, because k3s rewrites the file at
 * each start but updates the copy only in a token rotation.
 */
async function backdatePasswd(passwdPath: string): Promise<void> {
  const stats = await stat(passwdPath).catch(() => null)
  if (stats !== null && stats.mtimeMs > 0) await utimes(passwdPath, 0, 0)
}

/** Writes k3s' token files. A token includes the cluster CA's hash, unless the CA has not been created yet. */
async function writeTokens(spec: KubernetesSpec, paths: K3sPaths): Promise<void> {
  const { role, secret, agentSecret, made: secretEpoch, clusterId } = spec
  if (role === 'server' && secret !== null) {
    const password = passwordOfBackup(paths, spec) ?? serverPassword(secret, secretEpoch)
    await writeIfChanged(
      paths.serverToken,
      `${clusterId === null ? password : pinnedToken(clusterId, 'server', password)}\n`,
    )
  }

  if (agentSecret === null) return
  const password = agentPassword(agentSecret, secretEpoch)

  // On an agent, the token includes the CA's hash to verify the server. A server needs only the password, to check
  // agents.
  const agentToken =
    role === 'agent' && clusterId !== null ? pinnedToken(clusterId, 'node', password) : password
  await writeIfChanged(paths.agentToken, `${agentToken}\n`)
}

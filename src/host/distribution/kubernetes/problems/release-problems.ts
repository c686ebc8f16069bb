/** Defines the problems that a machine reports while it obtains an official k3s release. */
import { K3S_FILES, type ReleaseArchitecture } from '../../../../core/kubernetes/k3s-release.ts'
import { isCausedByProxy, PROXY_HINT } from '../../../base/outbound/proxies.ts'
import type { ContentError } from '../../../downloads/errors.ts'
import { OriginError } from '../../../downloads/origin.ts'
import { DatastoreError, datastoreError } from '../../datastore-problems.ts'

const inProgress = (message: string): DatastoreError =>
  new DatastoreError({
    code: 'k3s.on-its-way',
    message,
    hint: 'muster continues automatically',
  })

export const seekingBinary = (): DatastoreError =>
  inProgress('this machine needs k3s, and is asking the other machines which k3s version they have')

export const downloadInProgress = (version: string): DatastoreError =>
  inProgress(`this machine is downloading k3s ${version}`)

export const onlyAgentHasBinary = (name: string, version: string): DatastoreError =>
  datastoreError(
    'k3s.no-binary',
    `no server has k3s. The agent ${name} has ${version}, but machines accept binaries only from servers. muster does not download its default release, because that is a different version`,
    `copy the agent’s binary to one server as /usr/local/bin/k3s, or let muster download that version with \`muster config set distribution.version ${version}\``,
  )

/** Appends a download error to the original problem, such as a missing k3s binary. The problem code is unchanged. */
export function downloadFails(
  { problem }: DatastoreError,
  version: string,
  arch: ReleaseArchitecture,
  error: ContentError,
): DatastoreError {
  const reason = problem.code === 'k3s.no-binary' ? 'k3s is not installed on this machine' : problem.message
  const message = `${reason}, and downloading k3s failed: ${error.message}`
  return new DatastoreError({ ...problem, message, hint: downloadHint(error, version, arch) })
}

function downloadHint(
  { code, hint, cause }: ContentError,
  version: string,
  arch: ReleaseArchitecture,
): string {
  if (code === 'MUSTER_E_CONTENT_FILE' || code === 'MUSTER_E_CONTENT_SPACE') return hint

  const manualInstallHint = `put the binary ${K3S_FILES[arch]} from release ${version} on one ${arch} server as /usr/local/bin/k3s, or load a bundle on a server (\`muster bundle make --k3s\`); muster then continues automatically`
  if (code === 'MUSTER_E_CONTENT_NOBODY') return manualInstallHint
  if (code === 'MUSTER_E_CONTENT_CHECKSUM') {
    return `muster does not use the downloaded file. Check whether a login page, a proxy or a mirror returns a different file. Alternatively, ${manualInstallHint}`
  }
  if (isCausedByProxy(cause)) return `${PROXY_HINT}. Alternatively, ${manualInstallHint}`
  if (cause instanceof OriginError && cause.status === 404) {
    return `the download URL has no such release for ${arch}: choose another version with \`muster k3s upgrade VERSION\`. Alternatively, ${manualInstallHint}`
  }
  return `give one server access to the internet (for a proxy, set HTTPS_PROXY in /etc/default/muster and restart muster). Alternatively, ${manualInstallHint}`
}

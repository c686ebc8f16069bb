/** Reads the k3s download mirror and the default k3s release from environment variables. */
import { OFFICIAL_K3S, type ReleaseSource } from '../../core/kubernetes/k3s-release.ts'
import { parseK3sVersion } from '../../core/kubernetes/settings.ts'
import type { MachineEnvironment } from '../../host/base/environment/machine-environment.ts'
import { type ConfigIssue, type ConfigLocation, NO_LOCATION } from '../config-error.ts'

type Variables = Readonly<Record<string, string | undefined>>

export function readReleaseSource(
  env: Variables,
  errors: ConfigIssue[],
  locationOf: MachineEnvironment['locationOf'] = () => null,
): ReleaseSource {
  const locate = (key: string): ConfigLocation => ({ ...NO_LOCATION, ...locationOf(key), key })
  // Treat empty variables as unset, because service scripts often export unconfigured options as `NAME=`.
  const mirror = env.MUSTER_K3S_MIRROR?.trim()
  const tested = env.MUSTER_K3S_TESTED?.trim()

  return {
    address: mirror ? readMirror(mirror, locate('MUSTER_K3S_MIRROR'), errors) : OFFICIAL_K3S.address,
    tested: tested ? readTestedRelease(tested, locate('MUSTER_K3S_TESTED'), errors) : OFFICIAL_K3S.tested,
  }
}

function readMirror(text: string, location: ConfigLocation, errors: ConfigIssue[]): string | null {
  if (text === 'off') return null
  if (/^https?:\/\/[^\s?#]+$/.test(text) && URL.canParse(text)) return text.replace(/\/+$/, '')

  errors.push({
    ...location,
    message: 'the value must be "off", or an http or https URL without a query string',
    hint: `specify the URL of a mirror of ${OFFICIAL_K3S.address}`,
  })
  return null
}

/** Parses MUSTER_K3S_TESTED, which overrides the default k3s release: `v1.36.3+k3s1 amd64=SHA256 arm64=SHA256`. */
function readTestedRelease(
  text: string,
  location: ConfigLocation,
  errors: ConfigIssue[],
): ReleaseSource['tested'] {
  const [version = '', ...checksumArgs] = text.split(/\s+/)
  const pins = checksumArgs.map((arg) => /^(amd64|arm64|arm)=([0-9a-f]{64})$/.exec(arg))
  if (parseK3sVersion(version)?.kind === 'k3s' && pins.every((pin) => pin !== null)) {
    return { version, sha256: Object.fromEntries(pins.map(([, arch, sha256]) => [arch, sha256])) }
  }

  errors.push({
    ...location,
    message: 'the value must be a release of k3s, followed by its checksums if they are known',
    hint: `use the format "${OFFICIAL_K3S.tested.version} amd64=SHA256 arm64=SHA256"`,
  })
  return OFFICIAL_K3S.tested
}

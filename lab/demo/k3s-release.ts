/** Downloads muster's default k3s release on behalf of the demo's machines, which have no internet access. */
import { join } from 'node:path'
import { ConfigError, type ConfigIssue } from '../../src/config/config-error.ts'
import { readReleaseSource } from '../../src/config/local/k3s-release.ts'
import { errorText } from '../../src/core/base/error-text.ts'
import { outboundVariables } from '../../src/host/base/outbound/settings.ts'
import { replaceFile } from '../../src/host/distribution/kubernetes/binary/binary.ts'
import { hostArchitecture } from '../../src/host/distribution/kubernetes/binary/elf.ts'
import { startContent } from '../../src/host/downloads/content.ts'
import { releaseArtefact, releaseChecksum } from '../../src/host/downloads/k3s-release.ts'
import { redactedUrl } from '../../src/host/downloads/origin.ts'
import type { K3s } from '../machines/distribution.ts'
import type { Narrator } from './narrator.ts'

/** Caches the download, so that later runs need no internet access. */
const CACHE = join(import.meta.dirname, '../../node_modules/.cache/muster-demo')

/** Downloads k3s unless a binary was given. If the download fails, prints the reason and selects the fake k3s. */
export async function withBinary(k3s: K3s, narrator: Narrator): Promise<K3s> {
  if (k3s.binary !== null) return k3s
  try {
    const binary = await download((line) => narrator.print(line))
    return { binary, hasKubelets: process.env.K3S_NODES === '1' }
  } catch (error) {
    narrator.print(narrator.warn(`a fake takes the place of k3s: ${errorText(error)}`))
    return k3s
  }
}

async function download(say: (line: string) => void): Promise<string> {
  const errors: ConfigIssue[] = []
  const source = readReleaseSource(process.env, errors)
  if (errors.length > 0) throw new ConfigError(errors)
  const arch = hostArchitecture()
  if (arch === null) throw new Error(`there is none for ${process.arch}`)
  const file = { version: source.tested.version, arch }
  const origin = { caFile: null, env: outboundVariables(process.env) }
  const failed = new AbortController()
  const artefact = releaseArtefact(source, file, await releaseChecksum(source, file, origin, failed.signal))
  if (artefact.url === null) throw new Error('MUSTER_K3S_MIRROR is off')
  const quiet = { log: () => undefined, count: () => undefined }
  const content = await startContent({
    ...quiet,
    directory: join(CACHE, 'files'),
    bytesPerSecond: null,
    origin,
  })
  try {
    if ((await content.find(artefact.sha256)) === null)
      say(`downloading ${artefact.name} from ${redactedUrl(artefact.url)}`)
    const stored = await content.ensure(artefact, {
      signal: failed.signal,
      // A daemon would retry forever, but the demo's user is waiting.
      progress: ({ problem }) => problem && failed.abort(problem),
    })
    const binary = join(CACHE, artefact.sha256.slice(0, 16), 'k3s')
    await replaceFile(stored, binary, 0o755)
    say(`${artefact.name} has the expected checksum: ${binary}`)
    return binary
  } finally {
    await content.stop()
  }
}

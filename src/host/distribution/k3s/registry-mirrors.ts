/** Writes registries.yaml so that nodes pull images from each other. k3s shares images only for listed mirrors. */
import { rm } from 'node:fs/promises'
import { isAlias, isMap, parseDocument, stringify } from 'yaml'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { readIfExists, writeIfChanged } from '../kubernetes/managed-files.ts'
import { noMirrors } from '../kubernetes/problems/warnings.ts'
import { K3S_CONFIG_HEADER, sharesImages } from './arguments.ts'
import type { K3sPaths } from './paths.ts'

/** With an empty mirror entry, k3s tries the other nodes first, and then the upstream registry. */
const MIRRORS_TEXT = `${K3S_CONFIG_HEADER}\n${stringify({ mirrors: { '*': {} } })}`

/** Once the owner has changed the file, for example by adding a login, it is theirs, and muster leaves it alone. */
export async function writeMirrors(
  settings: KubernetesSettings,
  { registries }: K3sPaths,
  version: string | null,
): Promise<void> {
  const text = await readIfExists(registries)
  if (text !== null && text !== MIRRORS_TEXT) return

  if (sharesImages(settings, version)) await writeIfChanged(registries, MIRRORS_TEXT)
  else if (text !== null) await rm(registries, { force: true })
}

export async function missingMirrorsWarning(registries: string): Promise<HostProblem | null> {
  const text = await readIfExists(registries)
  if (text === null) return null

  const document = parseDocument(text, { uniqueKeys: false })
  // Invalid YAML is not reported here, because k3s reports it.
  if (document.errors.length > 0) return null

  const mirrorsNode = document.get('mirrors', true)
  const mirrors = isAlias(mirrorsNode) ? mirrorsNode.resolve(document) : mirrorsNode
  return isMap(mirrors) && mirrors.items.length > 0 ? null : noMirrors(registries)
}

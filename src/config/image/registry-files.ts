/** Moves the passwords and certificates of registries to /oem, so that they need not be in the OS image. */
import { readFileSync } from 'node:fs'
import { isAbsolute, join } from 'node:path'
import { isScalar, parseDocument } from 'yaml'
import type { RegistrySettings } from '../../host/os/images/registry/reference.ts'
import type { FileReference } from './encrypted-files.ts'

interface ExtractedRegistryFiles {
  readonly text: string
  /** The contents of the files, by path relative to /oem. */
  readonly files: ReadonlyMap<string, string>
  readonly copiedReferences: readonly FileReference[]
}

/**
 * Rewrites the relative paths in `os.registries` to point into /oem. Of Docker's config.json, only the user's
 * passwords for that registry are copied.
 * @param registries the settings in the order of that list
 */
export function extractRegistryFiles(
  originalText: string,
  references: readonly FileReference[],
  registries: ReadonlyMap<string, RegistrySettings>,
): ExtractedRegistryFiles {
  const files = new Map<string, string>()
  const copiedReferences: FileReference[] = []
  let text = originalText

  for (const reference of references.filter(
    ({ keyPath, file }) => isRegistryFile(keyPath) && !isAbsolute(file),
  )) {
    // The key path is muster.os.registries.INDEX.KEY.
    const index = Number(reference.keyPath[3])
    const entry = [...registries][index]
    if (entry === undefined) continue

    const [host, settings] = entry
    const { caFile } = settings
    const isPassword = reference.keyPath[4] === 'password_file'
    const content = isPassword ? buildPasswordFile(host, settings) : caFile && readFileSync(caFile, 'utf8')
    const node = parseDocument(text, { uniqueKeys: false }).getIn(reference.keyPath, true)
    if (content == null || !isScalar(node) || node.range == null) continue

    const name = `registries/${index + 1}.${isPassword ? 'password' : 'pem'}`
    const [start, end] = node.range
    text = `${text.slice(0, start)}/oem/${name}${text.slice(start + text.slice(start, end).trimEnd().length)}`
    files.set(name, content)
    copiedReferences.push(reference)
  }

  return { text, files, copiedReferences }
}

function buildPasswordFile(host: string, { username, passwords }: RegistrySettings): string | undefined {
  const passwordEntries = [...(passwords?.current ?? [])]
  if (passwordEntries.length <= 1) return passwordEntries[0]?.[1].reveal()

  const auths = passwordEntries.map(([path, password]) => [
    join(host, path),
    { username, password: password.reveal() },
  ])
  return JSON.stringify({ auths: Object.fromEntries(auths) })
}

export const isRegistryFile = (keyPath: readonly PropertyKey[]): boolean =>
  keyPath[1] === 'os' && keyPath[2] === 'registries'

/**
 * Parses container image references (distribution: reference/reference.go). The first part is a domain if it
 * has a dot or a port, or is `localhost`; a reference without a domain refers to Docker Hub.
 */
import type { Secret } from '../../../../core/base/secret.ts'
import type { RereadableValue } from '../../../base/files/read.ts'

export interface ImageReference {
  readonly registry: string
  readonly repository: string
  /** The tag or digest (`sha256:…`) to request. */
  readonly target: string
  readonly digest: string | null
}

/** A user's passwords by repository path, such as `shop` for `shop/os`. The empty path covers the whole registry. */
export type RegistryPasswords = ReadonlyMap<string, Secret<string>>

export interface RegistrySettings {
  /**
   * The mirror's host, with an optional path prefix. Images that the mirror lacks are pulled from the registry. The
   * mirror's credentials and CA are configured under the mirror's own host name.
   */
  readonly mirror: string | null
  readonly username: string | null
  readonly passwords: RereadableValue<RegistryPasswords> | null
  /** A PEM file with CAs to trust in addition to the system's CAs. */
  readonly caFile: string | null
  /** Whether to use HTTP without TLS for this host. */
  readonly isPlainHttp?: true
}

export const DEFAULT_REGISTRY_SETTINGS: RegistrySettings = {
  mirror: null,
  username: null,
  passwords: null,
  caFile: null,
}

const DOMAIN =
  /^(?:[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?)(?:\.[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?)*(?::\d{1,5})?$/
const COMPONENT = /^[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*$/
const TAG = /^\w[\w.-]{0,127}$/
const DIGEST = /^sha256:[0-9a-f]{64}$/
const REFERENCE_LENGTH_MAX = 512

export const DOCKER_HUB = 'registry-1.docker.io'
const HUB_NAMES: ReadonlySet<string> = new Set(['docker.io', 'index.docker.io'])

export function parseReference(text: string): ImageReference | null {
  if (text.length > REFERENCE_LENGTH_MAX) return null

  const atIndex = text.indexOf('@')
  const digest = atIndex === -1 ? null : text.slice(atIndex + 1)
  if (digest !== null && !DIGEST.test(digest)) return null

  const nameAndTag = atIndex === -1 ? text : text.slice(0, atIndex)
  const colonIndex = nameAndTag.lastIndexOf(':')
  const hasTag = colonIndex > nameAndTag.lastIndexOf('/')
  const tag = hasTag ? nameAndTag.slice(colonIndex + 1) : null
  if (tag !== null && !TAG.test(tag)) return null

  const name = hasTag ? nameAndTag.slice(0, colonIndex) : nameAndTag
  const slashIndex = name.indexOf('/')
  const firstComponent = name.slice(0, Math.max(0, slashIndex))
  const isDomain = /[.:]/.test(firstComponent) || firstComponent === 'localhost'
  if (isDomain && !(DOMAIN.test(firstComponent) && URL.canParse(`https://${firstComponent}`))) return null

  const isHub = !isDomain || HUB_NAMES.has(firstComponent)
  const path = isDomain ? name.slice(slashIndex + 1) : name
  if (!path.split('/').every((component) => COMPONENT.test(component))) return null

  return {
    registry: isHub ? DOCKER_HUB : firstComponent,
    repository: isHub && !path.includes('/') ? `library/${path}` : path,
    target: digest ?? tag ?? 'latest',
    digest,
  }
}

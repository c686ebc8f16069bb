/**
 * Parses an image's source in Kairos' notation: `oci:REFERENCE` (a registry), `ocifile:PATH` (an archive of
 * `docker save` or of an OCI layout), `dir:PATH` (a root file system), `file:PATH` or an HTTPS URL (a
 * file system image); and `ocidir:PATH[:TAG]`, an OCI layout in a directory.
 */
import { isAbsolute } from 'node:path'
import { type ImageReference, parseReference } from '../images/registry/reference.ts'
import { SlotError } from '../slot-engine.ts'

export type ImageSource =
  | { readonly kind: 'registry'; readonly reference: ImageReference }
  | { readonly kind: 'archive'; readonly path: string }
  | { readonly kind: 'layout'; readonly path: string; readonly tag: string | null }
  | { readonly kind: 'directory'; readonly path: string }
  | { readonly kind: 'file'; readonly path: string }
  | { readonly kind: 'address'; readonly url: string }

export function parseSource(text: string): ImageSource {
  if (/^https?:\/\//.test(text) && URL.canParse(text)) return { kind: 'address', url: text }

  const [, kind, location = ''] = /^([a-z]+):(.+)$/.exec(text) ?? []
  switch (kind) {
    case 'oci':
    case 'docker': {
      const reference = parseReference(location.replace(/^\/\//, ''))
      if (reference !== null) return { kind: 'registry', reference }
      break
    }
    case 'ocifile':
      if (isAbsolute(location)) return { kind: 'archive', path: location }
      break
    case 'ocidir': {
      const [, path = '', tag] = /^(.+?)(?::([\w.-]{1,128}))?$/.exec(location) ?? []
      if (isAbsolute(path)) return { kind: 'layout', path, tag: tag ?? null }
      break
    }
    case 'dir':
      if (isAbsolute(location)) return { kind: 'directory', path: location }
      break
    case 'file':
      if (isAbsolute(location)) return { kind: 'file', path: location }
      break
  }

  throw new SlotError(
    'MUSTER_E_SLOT_SOURCE',
    `${text} is not an image source that muster recognises`,
    'use oci:REGISTRY/NAME:TAG, ocifile:PATH, ocidir:PATH, dir:PATH, file:PATH or an https URL; paths must be absolute',
  )
}

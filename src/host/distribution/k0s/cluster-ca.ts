/**
 * Obtains the CA certificate with which a joining node verifies a server. The plan contains only its SHA-256, and k0s
 * serves it only to nodes that have joined, so members share it through the content store.
 */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { sha256Hex } from '../../base/files/checksum.ts'
import type { ArtefactStore } from '../kubernetes/binary/fetch.ts'
import { writeIfChanged } from '../kubernetes/managed-files.ts'
import { noCaCertificate } from '../kubernetes/problems/kubernetes-problems.ts'
import type { K0sPaths } from './paths.ts'

export class ClusterCa {
  readonly #paths: K0sPaths
  readonly #contentStore: ArtefactStore | null
  #download: { readonly clusterId: string; readonly abort: AbortController } | null = null

  constructor(paths: K0sPaths, contentStore: ArtefactStore | null) {
    this.#paths = paths
    this.#contentStore = contentStore
  }

  /** Returns the SHA-256 of the CA certificate in k0s' data directory, or null if there is no certificate. */
  localDigest(): string | null {
    const text = readTextIfExists(join(this.#paths.pki, 'ca.crt'))
    return text === null ? null : sha256Hex(text)
  }

  /** Returns the path of a local CA certificate that matches the hash in the plan, or null. */
  path({ clusterId }: KubernetesSpec): string | null {
    const candidates = [join(this.#paths.pki, 'ca.crt'), this.#paths.authority]
    return candidates.find((path) => sha256Hex(readTextIfExists(path) ?? '') === clusterId) ?? null
  }

  /** Returns the CA certificate as PEM. If it is missing, this starts the download and throws a DatastoreError. */
  readPem(spec: KubernetesSpec): string {
    const path = this.path(spec)
    if (path !== null) return readFileSync(path, 'utf8')
    this.#fetch(spec)
    throw noCaCertificate('k0s')
  }

  stop(): void {
    this.#download?.abort.abort()
    this.#download = null
  }

  #fetch({ clusterId }: KubernetesSpec): void {
    if (clusterId === null || this.#contentStore === null || this.#download?.clusterId === clusterId) return

    this.stop()
    const abort = new AbortController()
    this.#download = { clusterId, abort }

    const artefact = { sha256: clusterId, size: null, url: null, name: 'the CA certificate of k0s' }
    this.#contentStore
      .ensure(artefact, { signal: abort.signal })
      .then((path) => writeIfChanged(this.#paths.authority, readFileSync(path, 'utf8'), 0o644))
      // Ignore a failed download of the CA certificate. The next reconcile pass reports it as missing and retries.
      .catch(() => undefined)
      .finally(() => {
        if (this.#download?.abort === abort) this.#download = null
      })
  }
}

const readTextIfExists = (path: string): string | null =>
  existsSync(path) ? readFileSync(path, 'utf8') : null

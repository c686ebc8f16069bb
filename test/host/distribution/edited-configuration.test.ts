import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { k0sDistro } from '../../../src/host/distribution/k0s/k0s.ts'
import { k3sDistro } from '../../../src/host/distribution/k3s/k3s.ts'
import { fileHeader } from '../../../src/host/distribution/kubernetes/binary/binary-info.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'
import { directoriesIn, k3sOrder, MACHINE } from './k3s/fixtures.ts'

const root = useEmptyDirectory()
const context = { machine: MACHINE, target: null, version: null }

describe.each([
  ['k3s', () => k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })],
  ['k0s', () => k0sDistro({ ...directoriesIn(root), content: null })],
] as const)('the generated configuration file of %s', (kind, makeDistro) => {
  it.each(['disable: [traefik', 'a: 1\na: 2', ''])(
    'is rewritten after an edit has left %j in it',
    async (text) => {
      const distro = makeDistro()
      const order = { ...k3sOrder(), kind }
      await distro.writeFiles(order, context)
      const written = readFileSync(distro.paths.config, 'utf8')
      const fingerprint = distro.restartFingerprint(order, context)

      putFile(distro.paths.config, `${fileHeader(distro.paths.binaryInfo)}\n${text}\n`)
      await distro.warnings(order, context)
      expect(distro.restartFingerprint(order, context)).toBe(fingerprint)
      await distro.writeFiles(order, context)
      expect(readFileSync(distro.paths.config, 'utf8')).toBe(written)
    },
  )
})

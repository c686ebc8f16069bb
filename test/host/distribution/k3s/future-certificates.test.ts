import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { sign } from '../../../../lab/kubernetes/pki.ts'
import { redateAll } from '../../../../lab/kubernetes/redate.ts'
import { createAuthorities } from '../../../../src/host/distribution/k3s/authorities.ts'
import { removeFutureCertificates } from '../../../../src/host/distribution/k3s/future-certificates.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { pathsIn } from './fixtures.ts'

const HOUR_MS = 3_600_000
const root = useEmptyDirectory()

it.each([
  [0, 0, 'kept'],
  [1.5, 1.5, 'removed'],
  [8, 8, 'removed'],
  [9_000, 0, 'kept'],
  [8, 9_000, 'kept'],
])(
  'a certificate issued %d hours ahead, by a CA created %d hours ahead, is %s',
  async (hours, caHours, fate) => {
    const paths = pathsIn(root)
    const tls = join(paths.server, 'tls')
    await createAuthorities(paths, Date.now() + caHours * HOUR_MS)
    const read = (name: string): string => readFileSync(join(tls, name), 'utf8')
    const authority = { crt: read('client-ca.crt'), key: read('client-ca.key') }
    const { crt } = await sign(authority, { commonName: 'admin', uses: ['client'] })
    const path = putFile(join(tls, 'client-admin.crt'), crt)
    await redateAll(paths.data, tls, hours * HOUR_MS)
    expect(await removeFutureCertificates(paths)).toEqual(fate === 'removed' ? [path] : [])
  },
)

it('a custom CA is not replaced', async () => {
  const path = putFile(join(pathsIn(root).server, 'tls/server-ca.crt'), 'custom')
  await createAuthorities(pathsIn(root))
  expect(readFileSync(path, 'utf8')).toBe('custom')
})

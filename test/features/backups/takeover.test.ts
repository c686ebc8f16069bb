import { describe, expect, it } from 'vitest'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { extractFixedFlags, type SavedSettings } from '../../../src/features/backups/saved-settings.ts'
import { buildTakeover, type RestoringCluster } from '../../../src/features/backups/takeover.ts'

const saved = (...args: string[]): SavedSettings => ({ manifests: [], fixed: extractFixedFlags(args), args })

function cluster(...args: string[]): RestoringCluster {
  const plain = defaultKubernetesSettings()
  return { kind: 'k3s', isSameCluster: false, settings: { ...plain, server: { ...plain.server, args } } }
}

describe('restoring a datastore backup in another cluster', () => {
  it.each([
    ['the backup sets --cluster-cidr', ['--cluster-cidr', '10.52.0.0/16'], [], '--cluster-cidr=10.52.0.0/16'],
    [
      'the target cluster sets --service-cidr',
      [],
      ['--service-cidr=10.53.0.0/16'],
      '--service-cidr=10.43.0.0/16',
    ],
    ['the backup uses --secrets-encryption', ['--secrets-encryption'], [], '--secrets-encryption=true'],
    [
      'the target cluster uses --secrets-encryption',
      [],
      ['--secrets-encryption'],
      '--secrets-encryption=false',
    ],
  ])('is refused if only %s', (_, then, now, fix) => {
    expect(() => buildTakeover(saved(...then), cluster(...now), 'last')).toThrow(
      expect.objectContaining({ hint: expect.stringContaining(`again with ${fix} in distribution.args`) }),
    )
  })

  it('gives no warning if both clusters have equivalent k3s flags in different notations', () => {
    const then = saved('--secrets-encryption=true', '--cluster-cidr=10.42.0.0/16', '--disable', 'traefik')
    expect(buildTakeover(then, cluster('--disable=traefik', '--secrets-encryption'), 'last').remarks).toEqual(
      [],
    )
  })

  it('warns if the two clusters have different k3s --disable arguments', () => {
    const { remarks } = buildTakeover(saved('--disable=traefik'), cluster('--disable=servicelb'), 'last')
    expect(remarks).toEqual([
      expect.stringMatching(/cluster had --disable=traefik, and only this one has --disable=servicelb/),
    ])
  })

  it('warns if the backup does not record immutable k3s flags such as --cluster-cidr', () => {
    const imported = { manifests: [], fixed: { 'secrets-encryption': 'false' }, args: null }
    expect(buildTakeover(imported, cluster(), 'last').remarks).toEqual([
      expect.stringMatching(/: --cluster-cidr=10.42.0.0\/16 --service-cidr=10.43.0.0\/16$/),
    ])
    expect(buildTakeover(null, cluster(), 'last').remarks).toEqual([
      expect.stringMatching(/--secrets-encryption=false$/),
    ])
    expect(buildTakeover(null, { ...cluster(), isSameCluster: true }, 'last').remarks).toEqual([])
  })

  it('skips a manifest and warns if the backup has the manifest’s name but not its content', () => {
    const manifests = [{ name: 'shop', url: null, sha256: 'cd'.repeat(32), packed: null }]
    expect(buildTakeover({ ...saved(), manifests }, cluster(), 'last')).toMatchObject({
      manifests: [],
      remarks: [expect.stringMatching(/lacks the manifest shop/)],
    })
  })
})

import { describe, expect, it } from 'vitest'
import { type KubernetesApi, KubernetesApiError } from '../../../../src/host/distribution/kubernetes/api.ts'
import { clearCoreDns, updateCoreDns } from '../../../../src/host/distribution/names/coredns.ts'
import { corefileBlock, withBlock, withoutBlock } from '../../../../src/host/distribution/names/corefile.ts'

const RACKS = [
  { name: 'rack-1.shop-12.muster', address: '10.86.0.1' },
  { name: 'rack-2.shop-12.muster', address: '10.86.0.2' },
]
const K0S = '.:53 {\n    errors\n    forward . /etc/resolv.conf\n    reload\n}\n'
const K3S = `${K0S}import /etc/coredns/custom/*.server\n`

const BLOCK = corefileBlock(RACKS, 'rack-1')
const update = (api: KubernetesApi, names = RACKS) => updateCoreDns(api, names, 'rack-1')

describe('a Corefile', () => {
  it('returns to its exact original text when muster’s DNS entries for machines are added and then removed', () => {
    const text = withBlock(K0S, BLOCK)
    expect(text).toContain('        10.86.0.2 rack-2.shop-12.muster\n')
    expect(withBlock(text, BLOCK)).toBe(text)
    expect(withoutBlock(text)).toBe(K0S)
    expect(withBlock(text, '')).toBe(K0S)
  })
})

type Data = Record<string, string>

function apiWith(maps: Record<string, Data>): KubernetesApi {
  const merge = (name: string, data: Record<string, string | null>): void => {
    const next: Record<string, string | null> = { ...maps[name], ...data }
    maps[name] = Object.fromEntries(Object.entries(next).filter(([, value]) => value !== null)) as Data
  }
  const request: KubernetesApi['request'] = async (method, path, body) => {
    const name = path.split('/')[6] ?? ''
    const { metadata, data } = (body ?? {}) as { metadata?: { name: string }; data?: Data }
    if (method === 'POST') merge(metadata?.name ?? '', data ?? {})
    else if (maps[name] === undefined)
      throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'not found', 404)
    else if (method === 'PATCH') merge(name, data ?? {})
    return JSON.stringify({ metadata: { resourceVersion: '1' }, data: maps[name] })
  }
  return { request } as KubernetesApi
}

describe('the CoreDNS configuration', () => {
  it('stores the machines’ DNS entries in the key muster.server of the coredns-custom ConfigMap on k3s', async () => {
    const maps: Record<string, Data> = { coredns: { Corefile: K3S } }
    expect(await update(apiWith(maps))).toBeNull()
    expect(maps).toEqual({
      coredns: { Corefile: K3S },
      'coredns-custom': { 'muster.server': BLOCK },
    })
    maps['coredns-custom'] = { 'own.server': 'example.org {}', ...maps['coredns-custom'] }
    await update(apiWith(maps), [])
    expect(maps['coredns-custom']).toEqual({ 'own.server': 'example.org {}' })
  })

  it('gets the machines’ DNS entries at the end of the Corefile on k0s', async () => {
    const maps: Record<string, Data> = { coredns: { Corefile: K0S } }
    await update(apiWith(maps))
    expect(maps).toEqual({ coredns: { Corefile: K0S + BLOCK } })
    await update(apiWith(maps), [])
    expect(maps).toEqual({ coredns: { Corefile: K0S } })
  })

  it('is left unchanged, with a warning, if the user has already configured the domain that muster uses for machine names', async () => {
    const maps = { coredns: { Corefile: K3S }, 'coredns-custom': { 'own.server': 'Shop-12.muster {}' } }
    const before = structuredClone(maps)
    expect(await update(apiWith(maps))).toContain('does not add the machine names')
    expect(maps).toEqual(before)
  })

  it.each(['web-shop-12.muster:53 {}', 'rewrite name till.example rack-2.shop-12.muster'])(
    'still gets the machines’ DNS entries if the user’s own rule `%s` mentions, but does not serve, the cluster’s domain',
    async (own) => {
      const maps: Record<string, Data> = {
        coredns: { Corefile: K3S },
        'coredns-custom': { 'own.server': own },
      }
      await update(apiWith(maps))
      expect(JSON.stringify(maps)).toContain('rack-1.shop-12.muster')
    },
  )

  it.each([
    ['k0s', K0S],
    ['k3s', K3S],
  ])(
    'loses muster’s DNS entries on %s during a machine’s clean-up only if that machine wrote the entries',
    async (_, corefile) => {
      const maps: Record<string, Data> = { coredns: { Corefile: corefile } }
      await update(apiWith(maps))
      const written = structuredClone(maps)
      await clearCoreDns(apiWith(maps), (writer) => writer === 'rack-2')
      expect(maps).toEqual(written)
      await clearCoreDns(apiWith(maps), (writer) => writer === 'rack-1')
      expect(JSON.stringify(maps)).not.toContain('rack')
      expect(maps.coredns).toEqual({ Corefile: corefile })
    },
  )

  it('is not created if CoreDNS is not installed', async () => {
    const maps = {}
    expect(await update(apiWith(maps))).toBeNull()
    expect(maps).toEqual({})
  })
})

import { describe, expect, it } from 'vitest'
import {
  chooseVersion,
  type LastVersion,
  type SkewContext,
} from '../../../src/core/kubernetes/version-skew.ts'

const release = (minor: number): string => `v1.${minor}.3+k3s1`
const OWN = { kind: 'own' }
const substitute = (minor: number) => ({ kind: 'substitute', version: release(minor) })

const ran = (minor: number, role: LastVersion['role'], isSubstitute = false): LastVersion => ({
  version: release(minor),
  role,
  isSubstitute,
})

const choose = (
  membership: SkewContext['membership'],
  own: number,
  servers: number[],
  last: LastVersion | null = null,
) => chooseVersion(release(own), last, { membership, serverVersions: servers.map(release) })

describe('an agent', () => {
  it.each([33, 35, 36])('starts its own 1.%i under servers with 1.36', (own) => {
    expect(choose('agent', own, [36])).toEqual(OWN)
  })

  it.each([32, 37, 38])('takes the servers’ 1.36 in place of its own 1.%i', (own) => {
    expect(choose('agent', own, [36])).toEqual(substitute(36))
  })

  it('follows the oldest server, and returns to its own binary once all servers allow it', () => {
    expect(choose('agent', 37, [37, 36], ran(36, 'agent'))).toEqual(substitute(36))
    expect(choose('agent', 37, [37, 36], ran(36, 'agent', true))).toEqual(substitute(36))
    expect(choose('agent', 37, [37, 37], ran(36, 'agent', true))).toEqual(OWN)
  })

  it('starts only a minor version that it ran before while the servers’ versions are unknown', () => {
    expect(choose('agent', 36, [])).toEqual({ kind: 'wait' })
    expect(choose('agent', 37, [], ran(36, 'agent'))).toEqual({ kind: 'wait' })
    expect(choose('agent', 36, [], ran(36, 'agent'))).toEqual(OWN)
    expect(choose('agent', 38, [], ran(36, 'agent', true))).toEqual(substitute(36))
  })

  it('keeps a version that it already ran one minor version ahead, but not two', () => {
    expect(choose('agent', 37, [36], ran(37, 'agent'))).toEqual(OWN)
    expect(choose('agent', 38, [36], ran(38, 'agent'))).toEqual(substitute(36))
  })
})

describe('a joining server', () => {
  it.each([35, 38])('takes the servers’ 1.36 in place of the 1.%i that it ran as an agent', (own) => {
    expect(choose('joining-server', own, [36], ran(own, 'agent'))).toEqual(substitute(36))
  })

  it('returns from a newer substitute to its own binary if the restored datastore runs that version', () => {
    expect(choose('joining-server', 36, [36], ran(37, 'server', true))).toEqual(OWN)
  })

  it('may be one minor version ahead, unless its etcd cannot work with the servers’ etcd', () => {
    expect(choose('joining-server', 37, [36])).toEqual(OWN)
    const context = { membership: 'joining-server', serverVersions: ['v1.36.1+k3s1'] } as const
    expect(chooseVersion(release(37), null, context)).toEqual({ kind: 'substitute', version: 'v1.36.1+k3s1' })
  })
})

describe('a server in the datastore', () => {
  it('never returns from a substitute to its own older minor version', () => {
    expect(choose('member', 35, [36], ran(36, 'server', true))).toEqual(substitute(36))
    expect(choose('member', 35, [], ran(36, 'server', true))).toEqual(substitute(36))
  })

  it('keeps its substitute after joining, if its own etcd cannot follow the substitute’s', () => {
    const version = 'v1.36.1+k3s1'
    const last = { version, role: 'server', isSubstitute: true } as const
    const context = { membership: 'member', serverVersions: [version] } as const
    expect(chooseVersion(release(37), last, context)).toEqual({ kind: 'substitute', version })
  })

  it('does not skip a minor version when it leaves its substitute', () => {
    expect(choose('member', 38, [37], ran(36, 'server', true))).toEqual(substitute(36))
  })

  it('leaves its substitute for the next minor version, also if no other server is ready', () => {
    expect(choose('member', 37, [36], ran(36, 'server', true))).toEqual(OWN)
    expect(choose('member', 37, [], ran(36, 'server', true))).toEqual(OWN)
  })

  it('starts the next minor version, but refuses to skip one', () => {
    expect(choose('member', 37, [36], ran(36, 'server'))).toEqual(OWN)
    expect(choose('member', 38, [36], ran(36, 'server'))).toEqual({
      kind: 'refuse',
      serverVersion: release(36),
    })
  })

  it('runs the version of its data if its own binary is older, unless another server runs that older version', () => {
    const data = { version: release(37), isBackup: false }
    const chooseWith = (context: Omit<SkewContext, 'membership'>) =>
      chooseVersion(release(36), ran(37, 'server'), { membership: 'member', ...context }, data)

    expect(chooseWith({ serverVersions: [] })).toEqual(substitute(37))
    expect(chooseWith({ serverVersions: [release(37)] })).toEqual(substitute(37))
    expect(chooseWith({ serverVersions: [release(37), release(36)] })).toEqual(OWN)
    // The data guard then refuses the binary.
    expect(chooseWith({ serverVersions: [], forbidsSubstitute: true })).toEqual(OWN)
  })

  it('always starts the minor version that it ran before', () => {
    expect(choose('member', 38, [36], ran(38, 'server'))).toEqual(OWN)
  })
})

import { describe, expect, it } from 'vitest'
import { k3sDistro } from '../../../../src/host/distribution/k3s/k3s.ts'
import {
  isHealthy,
  isReady,
  readinessProblems,
  unreadyPart,
} from '../../../../src/host/distribution/kubernetes/readiness.ts'
import {
  type ClusterObservation,
  NOTHING_OBSERVED,
} from '../../../../src/host/distribution/reconciler/observation.ts'
import { CA_HASH, k3sOrder, member, plainNode } from '../k3s/fixtures.ts'

const NODE = plainNode('ada', true)
/** A voter whose API server is not ready yet. */
const VOTER: ClusterObservation = {
  ...NOTHING_OBSERVED,
  clusterId: CA_HASH,
  memberState: 'voter',
  hasQuorum: true,
}
const SERVING: ClusterObservation = { ...VOTER, apiReady: true, nodes: [NODE], self: NODE }

describe('the Kubernetes health check of an agent', () => {
  it('fails while its Node is terminating, which the Node of a demoted server can be for a minute', () => {
    const order = k3sOrder({ role: 'agent', clusterId: CA_HASH })
    expect(isReady(order, SERVING, true)).toBe(true)
    expect(isReady(order, { ...SERVING, self: { ...NODE, isTerminating: true } }, true)).toBe(false)
  })

  it('reports only a warning if the agent can reach no server, so that the outage does not halt a rollout', () => {
    const servers = [member('bob', '10.86.0.2'), member('cy', '10.86.0.3')]
    const order = k3sOrder({ role: 'agent', clusterId: CA_HASH, members: servers, servers })
    const problemsWith = (unreachable: readonly string[]) =>
      readinessProblems(order, {
        isRunning: true,
        observed: NOTHING_OBSERVED,
        reportedProblems: [],
        hasNode: true,
        unreachableServers: unreachable,
      })
    expect(problemsWith(['bob', 'cy'])).toMatchObject([
      { code: 'k3s.server-unreachable', severity: 'warning', message: expect.stringContaining('10.86.0.3') },
    ])
    expect(problemsWith(['bob'])).toMatchObject([{ code: 'k3s.not-ready' }])
  })
})

describe('in the Kubernetes health check, a server', () => {
  it('reports datastore.no-space before any other problem if its datastore is full', () => {
    const order = k3sOrder({ clusterId: CA_HASH })
    const other = { code: 'k3s.certificates', severity: 'warning', message: '', hint: '' } as const
    for (const observed of [SERVING, VOTER, { ...VOTER, hasQuorum: false }])
      for (const told of [[], [other]]) {
        const observations = { observed: { ...observed, isFull: true }, isRunning: true, hasNode: true }
        expect(
          readinessProblems(order, { ...observations, reportedProblems: told, unreachableServers: [] })[0],
        ).toMatchObject({
          code: 'datastore.no-space',
          hint: expect.stringContaining('quota-backend-bytes'),
        })
      }
  })

  it('counts as healthy during cluster initialisation only once its API server responds', () => {
    const order = k3sOrder({ action: 'initialise' })
    expect(isHealthy(order, VOTER)).toBe(false)
    expect(isHealthy(order, { ...SERVING, clusterId: null })).toBe(false)
    expect(isHealthy(order, SERVING)).toBe(true)
  })

  it('counts as healthy while joining only if it is an etcd voter and etcd has quorum', () => {
    const order = k3sOrder({ action: 'join', clusterId: CA_HASH })
    expect(isHealthy(order, VOTER)).toBe(true)
    expect(isHealthy(order, { ...VOTER, memberState: 'learner' })).toBe(false)
    expect(isHealthy(order, { ...VOTER, hasQuorum: false })).toBe(false)
    expect(isHealthy(order, { ...VOTER, clusterId: 'd'.repeat(64) })).toBe(false)
  })

  it('counts as ready only if its API server is ready and, on a server with a kubelet, its Node is Ready', () => {
    const order = k3sOrder({ clusterId: CA_HASH })
    expect(isReady(order, SERVING, true)).toBe(true)
    for (const lacking of [{ apiReady: false }, { self: null }, { self: { ...NODE, ready: false } }])
      expect(isReady(order, { ...SERVING, ...lacking }, true)).toBe(false)
    expect(isReady(order, { ...SERVING, self: null }, false)).toBe(true)
  })

  it.each([
    ['its API server fails the readiness check', VOTER, 'api'],
    ['its API server does not list the Nodes', { ...SERVING, nodes: [], self: null }, 'api'],
    ['its datastore does not answer', { ...SERVING, memberState: 'unknown' }, 'datastore'],
    ['its Node is not Ready', { ...SERVING, self: { ...NODE, ready: false } }, 'node'],
  ] as const)('names the failing part if %s', (_, observed, part) => {
    expect(unreadyPart(k3sOrder({ clusterId: CA_HASH }), observed)).toBe(part)
  })

  it('that has been ready reports a slow API, with a hint that does not mention startup', () => {
    const observed = { ...VOTER, unready: 'api' } as const
    const observations = {
      observed,
      isRunning: true,
      hasNode: true,
      reportedProblems: [],
      unreachableServers: [],
    }
    expect(readinessProblems(k3sOrder({ clusterId: CA_HASH }), observations)).toMatchObject([
      {
        code: 'k3s.not-ready',
        message: 'k3s is running, but its API is slow or does not answer',
        hint: expect.not.stringContaining('startup'),
      },
    ])
  })

  it('is expected to have a Node unless the user disables its kubelet', () => {
    const { hasNode } = k3sDistro({
      directory: '/var/lib/muster/k3s',
      runDirectory: '/run/muster.run',
      root: '/',
      dataDirectory: '/var/lib/rancher/k3s',
      binDirectory: null,
      externalDatastore: () => null,
    })
    const order = k3sOrder()
    const { settings } = order
    const server = { ...settings.server, args: ['--disable-agent'] }
    expect(hasNode(order)).toBe(true)
    expect(hasNode({ ...order, settings: { ...settings, server } })).toBe(false)
    expect(hasNode({ ...order, role: 'agent', settings: { ...settings, server } })).toBe(true)
  })
})

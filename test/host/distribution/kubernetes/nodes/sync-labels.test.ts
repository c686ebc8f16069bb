import { describe, expect, it } from 'vitest'
import { mayKubeletSetLabel } from '../../../../../src/core/kubernetes/labels.ts'
import { KubernetesApiError } from '../../../../../src/host/distribution/kubernetes/api.ts'
import { computeLabelsAndTaints } from '../../../../../src/host/distribution/kubernetes/nodes/labels.ts'
import {
  labelPatch,
  parseTaint,
  setExternalIp,
  syncLabelsAndTaints,
} from '../../../../../src/host/distribution/kubernetes/nodes/sync-labels.ts'
import { k3sOrder, plainNode } from '../../k3s/fixtures.ts'

describe('applying the configured labels and taints to a Node', () => {
  const rules = [
    { match: { names: null, role: null }, labels: { 'example.org/a': '1' }, taints: [] },
    {
      match: { names: ['edge-*'], role: null },
      labels: { 'example.org/a': '2' },
      taints: ['edge:NoSchedule'],
    },
    {
      match: { names: null, role: 'server' as const },
      labels: {},
      taints: ['edge:NoSchedule', 'a=b:NoExecute'],
    },
  ]

  it('merges all configuration rules that match the Node, and the last rule wins a conflict', () => {
    expect(computeLabelsAndTaints(rules, 'edge-1', 'server')).toEqual({
      labels: { 'example.org/a': '2' },
      taints: ['a=b:NoExecute', 'edge:NoSchedule'],
    })
    expect(computeLabelsAndTaints(rules, 'core-1', 'agent')).toEqual({
      labels: { 'example.org/a': '1' },
      taints: [],
    })
  })

  it('keeps only the last value for each taint key and effect', () => {
    const taint = (text: string) => ({ match: { names: null, role: null }, labels: {}, taints: [text] })
    const both = [taint('for=web:NoSchedule'), taint('for=ml:NoSchedule'), taint('for=web:NoExecute')]
    expect(computeLabelsAndTaints(both, 'edge-1', 'agent').taints).toEqual([
      'for=ml:NoSchedule',
      'for=web:NoExecute',
    ])
  })

  it.each([
    ['example.org/a', 'may', true],
    ['plain', 'may', true],
    ['node.kubernetes.io/instance-type', 'may', true],
    ['topology.kubernetes.io/zone', 'may', true],
    ['node-role.kubernetes.io/worker', 'may not', false],
    ['kubernetes.io/anything', 'may not', false],
  ])('classifies "%s" as a label that a kubelet %s set on its own Node', (label, _, may) => {
    expect(mayKubeletSetLabel(label)).toBe(may)
  })

  it.each([
    ['parses the key, value and effect of', 'a=b:NoSchedule', { key: 'a', value: 'b', effect: 'NoSchedule' }],
    ['parses the key and effect of', 'a:NoExecute', { key: 'a', effect: 'NoExecute' }],
    ['rejects the missing effect in', 'a=b', null],
    ['rejects the unknown effect in', 'a:Sometimes', null],
  ])('%s the taint string "%s"', (_, text, taint) => {
    expect(parseTaint(text)).toEqual(taint)
  })

  const NODE = plainNode('edge-1', false)

  it('never overwrites the taints of a Node that has changed since it was read', async () => {
    const order = k3sOrder({ settings: { ...k3sOrder().settings, rules } })
    const patchNode = async (_: string, { metadata }: { metadata?: { resourceVersion?: string } }) => {
      if ((metadata?.resourceVersion ?? '2') !== '2')
        throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'the object has been modified', 409)
    }
    const stale = { ...NODE, resourceVersion: '1' }
    const current = { ...NODE, name: 'edge-2', resourceVersion: '2' }
    const needsOnlyLabels = { ...stale, name: 'core-1' }
    const changed = await syncLabelsAndTaints(order, [stale, current, needsOnlyLabels], { patchNode })
    expect(changed).toEqual(['edge-2', 'core-1'])
  })

  it('removes the label and the taint of an argument once the argument is gone, but never sets them', async () => {
    const patches: object[] = []
    const sync = (node: typeof NODE, ...args: string[]) => {
      const { settings } = k3sOrder()
      const spec = k3sOrder({ settings: { ...settings, agent: { ...settings.agent, args } } })
      const patchNode = async (_name: string, patch: object) => void patches.push(patch)
      return syncLabelsAndTaints(spec, [node], { patchNode })
    }
    const args = ['--node-label', 'site=a', '--node-taint=till=only:NoSchedule']
    const annotations = {
      'muster.dev/from-arguments': '{"labels":["site"],"taints":["till=only:NoSchedule"]}',
    }
    const taints = [{ key: 'till', value: 'only', effect: 'NoSchedule' }]
    const registered = { ...NODE, annotations, labels: { site: 'a' }, taints }

    await sync(NODE, ...args)
    await sync(registered, ...args)
    await sync(registered)

    expect(patches).toMatchObject([
      { metadata: { annotations } },
      {
        metadata: { labels: { site: null }, annotations: { 'muster.dev/from-arguments': null } },
        spec: { taints: [] },
      },
    ])
    expect(patches[0]).toEqual({ metadata: { labels: {}, annotations } })
  })

  it('keeps the taint of a removed argument until the rollout is done, because a rollback would not restore it', async () => {
    const annotations = { 'muster.dev/from-arguments': '{"labels":[],"taints":["till:NoSchedule"]}' }
    const node = { ...NODE, annotations, taints: [{ key: 'till', effect: 'NoSchedule' }] }
    const api = { patchNode: async () => undefined }

    expect(await syncLabelsAndTaints(k3sOrder({ isRolloutUnfinished: true }), [node], api)).toEqual([])
    expect(await syncLabelsAndTaints(k3sOrder(), [node], api)).toEqual([node.name])
  })

  it('replaces the labels and taints that muster set earlier, and keeps those that users set', () => {
    const node = {
      ...NODE,
      labels: { 'people/own': 'x', 'example.org/old': '1' },
      annotations: { 'muster.dev/given': '{"labels":["example.org/old"],"taints":["old:NoSchedule"]}' },
      taints: [
        { key: 'old', effect: 'NoSchedule' },
        { key: 'people', effect: 'NoExecute' },
      ],
    }
    const wanted = { labels: { 'example.org/a': '2' }, taints: ['edge:NoSchedule'] }
    expect(labelPatch(node, wanted)).toEqual({
      metadata: {
        labels: { 'example.org/old': null, 'example.org/a': '2' },
        annotations: { 'muster.dev/given': '{"labels":["example.org/a"],"taints":["edge:NoSchedule"]}' },
      },
      spec: {
        taints: [
          { key: 'people', effect: 'NoExecute' },
          { key: 'edge', effect: 'NoSchedule' },
        ],
      },
    })
    const after = {
      ...node,
      labels: { 'people/own': 'x', 'example.org/a': '2' },
      annotations: { 'muster.dev/given': '{"labels":["example.org/a"],"taints":["edge:NoSchedule"]}' },
      taints: [{ key: 'edge', effect: 'NoSchedule' }],
    }
    expect(labelPatch(after, wanted)).toBeNull()
    const byHand = { ...after, taints: [{ key: 'edge', value: 'mine', effect: 'NoSchedule' }] }
    expect(labelPatch(byHand, wanted)).toMatchObject({
      spec: { taints: [{ key: 'edge', effect: 'NoSchedule' }] },
    })
  })

  it.each([
    [
      'removes the external-ip annotation if k3s runs without --node-external-ip',
      '["agent","--node-ip","10.86.0.4"]',
      { 'k3s.io/external-ip': null },
    ],
    [
      'keeps the external-ip annotation if k3s runs with --node-external-ip',
      '["agent","--node-external-ip","192.168.7.4"]',
      null,
    ],
    ['keeps the external-ip annotation if the Node has no k3s.io/node-args annotation', undefined, null],
  ])('%s', (_, nodeArgs, gone) => {
    const annotations = {
      'k3s.io/external-ip': '192.168.7.4',
      ...(nodeArgs === undefined ? {} : { 'k3s.io/node-args': nodeArgs }),
    }
    const node = { ...NODE, annotations }
    const patch = labelPatch(node, { labels: {}, taints: [] })
    if (gone === null) expect(patch).toBeNull()
    else expect(patch).toMatchObject({ metadata: { annotations: gone } })
  })

  describe('after a LAN address change', () => {
    const NODE_ARGS = '["server","--node-ip","10.86.0.1","--node-external-ip","192.168.7.4"]'
    const patchFor = async (annotations: Readonly<Record<string, string>>, address: string | null) => {
      const patches: object[] = []
      const patchNode = async (_: string, patch: object) => void patches.push(patch)
      await setExternalIp({ ...NODE, annotations }, address, { patchNode })
      return patches
    }
    const withExternalIp = { 'k3s.io/node-args': NODE_ARGS, 'k3s.io/external-ip': '192.168.7.4' }

    it('updates the Node’s external-ip annotation, so that load balancers drop the old address', async () => {
      expect(await patchFor(withExternalIp, '10.1.0.9')).toEqual([
        { metadata: { annotations: { 'k3s.io/external-ip': '10.1.0.9' } } },
      ])
      expect(await patchFor(withExternalIp, null)).toEqual([
        { metadata: { annotations: { 'k3s.io/external-ip': null } } },
      ])
      expect(await patchFor(withExternalIp, '192.168.7.4')).toEqual([])
    })

    it('adds no external IP if k3s was started without one', async () => {
      expect(
        await patchFor({ 'k3s.io/node-args': '["server","--node-ip","10.86.0.1"]' }, '10.1.0.9'),
      ).toEqual([])
      expect(await patchFor({}, '10.1.0.9')).toEqual([])
    })
  })
})

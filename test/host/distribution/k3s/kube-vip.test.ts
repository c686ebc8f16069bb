import { existsSync, readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { K3S_CONFIG_HEADER } from '../../../../src/host/distribution/k3s/arguments.ts'
import { writeKubeVip } from '../../../../src/host/distribution/k3s/kube-vip.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { pathsIn } from './fixtures.ts'

it('turning kube-vip off deletes the manifest that muster has written, but not a user’s', async () => {
  const paths = pathsIn(testDirectory())
  const generated = putFile(join(paths.server, 'manifests/muster-kube-vip.yaml'), `${K3S_CONFIG_HEADER}\n`)
  const ofUser = putFile(join(paths.agent, 'pod-manifests/muster-kube-vip.yaml'), 'kind: Pod\n')
  await writeKubeVip(defaultKubernetesSettings(), paths, null)
  expect([generated, ofUser].filter(existsSync)).toEqual([ofUser])
})

it('an edited manifest is kept even if the agent directory is on another file system', async () => {
  const paths = pathsIn(testDirectory())
  const manifest = putFile(join(paths.manifests, 'muster-kube-vip.yaml'), `${K3S_CONFIG_HEADER}\n# mine\n`)
  symlinkSync(testDirectory('/dev/shm'), paths.agent)

  await writeKubeVip(defaultKubernetesSettings(), paths, null)
  expect(readFileSync(`${manifest}.before-muster`, 'utf8')).toContain('# mine')
})

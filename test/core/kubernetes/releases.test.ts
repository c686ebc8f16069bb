import { describe, expect, it } from 'vitest'
import {
  etcdUpgradeError,
  type ReleaseFeature,
  releasesWithMissingFeature,
} from '../../../src/core/kubernetes/releases.ts'

describe('the table of k3s and k0s features', () => {
  it.each<[ReleaseFeature, string, string | null, boolean]>([
    ['token-rotation', 'not supported in', 'v1.21.3+k3s1', false],
    ['token-rotation', 'not supported in', 'v1.25.14+k3s1', false],
    ['token-rotation', 'supported in', 'v1.25.15+k3s1', true],
    ['token-rotation', 'not supported in', 'v1.28.2+k3s1', false],
    ['token-rotation', 'supported in', 'v1.28.3+k3s1', true],
    ['token-rotation', 'supported in', 'v1.29.0+k3s1', true],
    ['token-rotation', 'supported in', 'v1.24.17+k0s.0', true],
    ['registry', 'not supported in', 'v1.29.2+k3s1', false],
    ['registry', 'supported in', 'v1.33.10+k3s1', true],
    ['pods-on-mesh', 'not supported in', 'v1.28.15+k0s.0', false],
    ['pods-on-mesh', 'supported in', 'v1.36.1+k0s.0', true],
    // An unknown version is assumed to be recent.
    ['registry', 'assumed to be supported in the unknown', null, true],
    ['registry', 'assumed to be supported in the unparsable', 'a build of my own', true],
  ])('says that the feature "%s" is %s version %j', (feature, _result, version, hasIt) => {
    expect(releasesWithMissingFeature(feature, version) === null).toBe(hasIt)
  })

  it('names the first patch release that supports token rotation for each of k3s 1.25 to 1.28', () => {
    expect(releasesWithMissingFeature('token-rotation', 'v1.21.3+k3s1')).toBe(
      'v1.25.15, v1.26.10, v1.27.7, v1.28.3 and later',
    )
  })
})

describe('the check that a Kubernetes upgrade can safely move to etcd 3.6', () => {
  it.each([
    ['v1.33.4+k3s1', 'v1.34.1+k3s1', 'v1.33.10+k3s1'],
    ['v1.33.7+k3s1', 'v1.34.1+k3s1', 'v1.33.10+k3s1'],
    ['v1.32.10+k3s1', 'v1.33.13+k3s1', 'v1.33.10+k3s1'],
    ['v1.33.4+k3s1', 'v1.33.13+k3s1', 'v1.33.10+k3s1'],
    ['v1.33.8+k0s.0', 'v1.34.1+k0s.0', 'v1.33.13+k0s.1'],
  ])(
    'rejects a direct upgrade from %s to %s, and names a version to install first',
    (before, wanted, between) => {
      expect(etcdUpgradeError(before, wanted)).toContain(`to ${between} first`)
      expect(etcdUpgradeError(before, between)).toBeNull()
      expect(etcdUpgradeError(between, wanted)).toBeNull()
    },
  )

  it.each([
    ['v1.33.7+k3s3', 'v1.34.1+k3s1'],
    ['v1.32.11+k3s3', 'v1.33.13+k3s1'],
    ['v1.33.8+k0s.1', 'v1.34.1+k0s.0'],
    ['v1.34.1+k3s1', 'v1.35.0+k3s1'],
    ['v1.36.2+k3s1', 'v1.37.1+k3s1'],
    ['v1.36.0+k3s1', 'v1.36.5+k3s1'],
    ['v1.37.0+k3s1', 'v1.37.1+k3s1'],
    ['v1.36.1+k0s.0', 'v1.37.1+k0s.0'],
    ['v1.30.0+k3s1', 'v1.31.2+k3s1'],
    ['a build of my own', 'v1.34.1+k3s1'],
  ])('raises no objection if the installed version string is %j and the target is %j', (before, wanted) => {
    expect(etcdUpgradeError(before, wanted)).toBeNull()
  })
})

it.each(['v1.36.0+k3s1', 'v1.36.1+k3s1'])('the step from %s to etcd 3.7 requires v1.36.2 first', (before) => {
  expect(etcdUpgradeError(before, 'v1.37.0+k3s1')).toContain('v1.36.2+k3s1')
})

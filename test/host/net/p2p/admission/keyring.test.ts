import { expect, it } from 'vitest'
import { Keyring } from '../../../../../src/host/net/p2p/admission/keyring.ts'
import { pskOf } from '../peers.ts'

it('after a network token rotation, a machine can tell connections that use the old token from those that use the newest', () => {
  const [former, newest] = [{ timeline: {} }, { timeline: {} }]
  const keyring = new Keyring(pskOf(1))
  keyring.renew(pskOf(2))
  keyring.recordConnectionKey(former, pskOf(1))
  keyring.recordConnectionKey(newest, pskOf(2))
  expect([former, newest].map((each) => keyring.usesNewestKey(each))).toEqual([false, true])
  expect([former, newest].map((each) => keyring.usesFormerKey(each))).toEqual([true, false])
  keyring.markOutdated()
  expect([former, newest].map((each) => keyring.usesFormerKey(each))).toEqual([true, true])
})

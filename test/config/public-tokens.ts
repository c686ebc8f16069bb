/** The tokens that muster's examples contained up to 0.9.0. */
import { EDGEVPN_YAML } from './config-files.ts'

export const PUBLIC_TOKEN_FOR_THREE = 'muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecYkQNpWb4AWNuPhmXK'
export const PUBLIC_TOKEN_FOR_ONE = 'muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecP61ouHDsLcj49nTf3'
/** Has the DHT key of the Kairos example. */
export const PUBLIC_EDGEVPN_TOKEN = Buffer.from(
  EDGEVPN_YAML.replace(/key: \w+/, 'key: anExampleThatEveryoneKnowsDhtxxxxxxxxxxxxxx'),
).toString('base64')

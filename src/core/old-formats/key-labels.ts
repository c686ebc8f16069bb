/** Reads key labels from the history, which is the only place for them below format level 17. */
import type { NodeId } from '../base/ids.ts'
import { KEY_LABEL_LENGTH_MAX } from '../base/settings.ts'
import type { KeyLabels } from '../plan/key-labels.ts'

/** Returns the reasons that `muster operator add` recorded for these keys, oldest first. */
export function labelsInHistory(
  keys: readonly NodeId[],
  history: readonly { readonly by: { readonly why: string | null } | null }[],
): KeyLabels {
  return history.flatMap(({ by }) =>
    keys.flatMap((key) => {
      const label = by?.why?.split(`…${key.slice(-8)} added: `)[1]
      return label ? [{ key, label: label.slice(0, KEY_LABEL_LENGTH_MAX) }] : []
    }),
  )
}

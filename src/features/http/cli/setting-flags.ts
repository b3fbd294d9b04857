import type { Option } from 'commander';
import { commaList, flag, labelText } from '../../../cli/common/flags.ts';
import { textOf } from '../../../cli/common/values.ts';
import { NO_SETTING, type ProxySetting } from '../../../protocol/options/proxy-setting.ts';
import { mapSettings, type SettingField } from '../../../protocol/options/proxy-settings.ts';

export const SETTING_FLAGS: readonly Option[] = Object.values(mapSettings(flagsOf)).flat();

function flagsOf(row: ProxySetting): Option[] {
  if (!row.flag.includes('<')) {
    const opposite = row.flag.replace('--', '--no-');
    return [flag(row.flag, row.help), flag(opposite, `Undo ${row.flag}`)];
  }
  const help = `${row.help}; "${NO_SETTING}" removes the setting`;
  const parse = (text: string): string => (text === NO_SETTING ? text : textOf(row)(text));
  return [row.isList ? commaList(row.flag, help, parse) : flag(row.flag, help, parse)];
}

/** Returns the fields of the request for parsed flags. */
export function givenSettings(parsed: object): Record<SettingField, string | undefined> {
  return mapSettings((row) => labelText(row, parsed) || undefined);
}

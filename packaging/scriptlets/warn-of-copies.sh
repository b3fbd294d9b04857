unit=/etc/systemd/system/weft.service
if [ -f "$DPKG_ROOT$unit" ] && ! grep -q '^ExecStart=/usr/bin/weft ' "$DPKG_ROOT$unit"; then
  echo "weft: $unit overrides this package's unit and starts another weft." >&2
  echo "weft: Move its flags to /etc/weft/agent.yaml. Then run:" >&2
  echo "weft:   rm $unit && systemctl reenable weft && systemctl restart weft" >&2
fi
if [ -e "$DPKG_ROOT/usr/local/bin/weft" ]; then
  echo "weft: /usr/local/bin/weft hides this package's command. Remove that installation." >&2
fi

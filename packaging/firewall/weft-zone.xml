<?xml version="1.0" encoding="utf-8"?>
<zone>
  <short>weft</short>
  <description>Overlay networks of weft. Tasks may query the DNS server of their node.</description>
  <interface name="weft0"/>
  <service name="dns"/>
</zone>
